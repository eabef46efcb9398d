// socket.io: two servers pass events to each other's clients through the sharded adapter.

const assert = require("node:assert");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { createShardedAdapter } = require("@socket.io/redis-adapter");
const { createClient, createCluster } = require("redis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { cluster, url } = require("../members");

// The adapter does not support Sentinel.
async function connect() {
  const client = url ? createClient({ url }) : createCluster(cluster);
  client.on("error", () => {});
  return client.connect();
}

async function start() {
  const clients = [await connect(), await connect()];
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: createShardedAdapter(...clients) });
  const user = io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  await once(user, "connect");
  return { server, user, clients };
}

exports.use = async () => {
  const [first, second] = [await start(), await start()];
  try {
    // The adapter does not tell when it has subscribed. It asks Redis how many servers have, and waits for their answers.
    const end = Date.now() + 20_000;
    while ((await first.server.fetchSockets()).length < 2) assert(Date.now() < end);
    const greeted = once(second.user, "greeting", { signal: AbortSignal.timeout(5_000) });
    first.server.emit("greeting", "hello");
    assert.deepEqual(await greeted, ["hello"]);
  } finally {
    for (const { server, user, clients } of [first, second]) {
      user.close();
      await server.close();
      await Promise.all(clients.map((client) => client.close()));
    }
  }
};
