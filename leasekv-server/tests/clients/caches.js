// Tests that node-redis' client-side cache, and the requests of Valkey's Go client, see a change after a failover.
//
// Usage: caches.js PORT. That is the standalone port of a follower. Prints a line when it is ready. The test then kills
// the leader, and closes stdin.

const assert = require("node:assert");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { BasicClientSideCache, createClient } = require("redis");

async function connect(options) {
  const client = createClient({ url: `redis://127.0.0.1:${process.argv[2]}`, RESP: 3, ...options });
  return client.on("error", () => {}).connect();
}

async function until(check) {
  const end = Date.now() + 30_000;
  while (!(await check().catch(() => false))) {
    assert.ok(Date.now() < end, String(check));
    await sleep(10);
  }
}

// Sends what valkey-go and rueidis send. The option `emitInvalidate` only lets this script see the pushes.
async function likeGoClient() {
  const client = await connect({ emitInvalidate: true });
  const cache = new Map();
  const send = (line) => client.sendCommand(line.split(" "));
  const greet = () => Promise.all(["HELLO 3", "CLIENT TRACKING OFF", "CLIENT TRACKING ON OPTIN"].map(send));
  client.on("invalidate", (key) => (key === null ? cache.clear() : cache.delete(String(key))));
  client.on("ready", () => greet().then(() => cache.clear()));
  await greet();
  // This text makes the Go client treat the server as a single one.
  await assert.rejects(send("CLUSTER SLOTS"), /cluster support disabled/);
  return async (key) => {
    if (!cache.has(key)) {
      const replies = ["CLIENT CACHING YES", "MULTI", `PTTL ${key}`, `GET ${key}`, "EXEC"].map(send);
      cache.set(key, Promise.all(replies).then((all) => all[4][1]));
    }
    return cache.get(key);
  };
}

async function all() {
  const cache = new BasicClientSideCache();
  const [writer, cached, goGet] = await Promise.all([connect(), connect({ clientSideCache: cache }), likeGoClient()]);
  const readers = [() => cached.get("a"), () => goGet("a")];
  const change = async (value) => {
    await until(() => writer.set("a", value));
    for (const read of readers) await until(async () => (await read()) === value);
  };
  await change("1");
  await change("2");
  const hits = cache.stats().hitCount;
  assert.equal(await cached.get("a"), "2");
  assert.equal(cache.stats().hitCount, hits + 1);
  const info = await cached.clientInfo();
  assert.equal(info.id, await cached.clientId());
  assert.ok(Number.isSafeInteger(info.id) && !Object.values(info).some(Number.isNaN), JSON.stringify(info));
  console.log("ready");
  await once(process.stdin.resume(), "end");
  await change("3");
  await change("4");
}

all().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
