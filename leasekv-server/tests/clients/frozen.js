// Tests that ioredis and node-redis switch to the new leader when the old one is frozen with SIGSTOP. The connections
// to the old leader stay open, so the clients learn of the change only from the `+switch-master` messages of the other
// members.
//
// Usage: frozen.js PORT... The leader's port must come last, because node-redis gets messages from the first member
// only. Prints a line when it is ready. The test then freezes the leader, and closes stdin.

const assert = require("node:assert");
const { once } = require("node:events");
const { Redis } = require("ioredis");
const { createSentinel } = require("redis");

async function all() {
  const members = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const ioredis = new Redis({ sentinels: members, name: "mymaster", failoverDetector: true });
  const nodeRedis = createSentinel({ sentinelRootNodes: members, name: "mymaster" });
  // Ignore `error` events: both clients emit one for a lost connection, even if they then reconnect.
  for (const client of [ioredis, nodeRedis]) client.on("error", () => {});
  await Promise.all([once(ioredis, "failoverSubscribed"), nodeRedis.connect()]);
  assert.equal(await ioredis.set("a", "1"), "OK");
  assert.equal(await nodeRedis.set("b", "1"), "OK");
  console.log("ready");
  await once(process.stdin.resume(), "end");
  assert.deepEqual(await Promise.all([ioredis.get("a"), nodeRedis.get("b")]), ["1", "1"]);
}

all().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
