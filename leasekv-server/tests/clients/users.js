// The Sentinel clients and cluster clients of ioredis and node-redis log in as the manual's users. `users.rs` describes
// the input and output.

const assert = require("node:assert");
const { once } = require("node:events");
const readline = require("node:readline");
const Redis = require("ioredis");
const { createCluster } = require("redis");
const { members, cluster, createNodeRedis } = require("./members");

const INCREMENT = "return redis.call('INCR', KEYS[1])";

// The two Sentinel clients come first.
async function connect(suffix) {
  const login = { username: "app", password: `APP-${suffix}` };
  const sentinel = { username: "sentinel", password: `SENTINEL-${suffix}` };
  const sentinels = { sentinels: members, sentinelUsername: sentinel.username, sentinelPassword: sentinel.password };
  const clients = [
    new Redis({ name: "mymaster", failoverDetector: true, ...sentinels, ...login }),
    createNodeRedis({ nodeClientOptions: login, sentinelClientOptions: sentinel }),
    new Redis.Cluster(members, { redisOptions: login, maxRedirections: 1000 }),
  ].map((client) => client.on("error", (error) => console.error(error.message)));
  await Promise.all([once(clients[0], "failoverSubscribed"), clients[1].connect()]);
  const brief = await createCluster({ ...cluster, defaults: login }).connect();
  await brief.get("app:count");
  brief.destroy();
  return clients;
}

async function main() {
  let [present, clients, count] = [null, [], 0];
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [suffix, isFrozen] = line.split(" ");
    if (suffix !== present) {
      await Promise.all(clients.map((client) => (client === clients[1] ? client.destroy() : client.disconnect())));
      [present, clients] = [suffix, await connect(suffix)];
    }
    // Nothing tells a cluster client that its leader is frozen.
    for (const client of isFrozen === "true" ? clients.slice(0, 2) : clients) {
      const keys = client === clients[1] ? [{ keys: ["app:count"] }] : [1, "app:count"];
      assert.equal(await client.eval(INCREMENT, ...keys), ++count);
      await assert.rejects(client.get("foreign"), /NOPERM/);
    }
    console.log("ok");
  }
  process.exit();
}

main();
