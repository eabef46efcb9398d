// Tests typical calls of ioredis and node-redis, with a single server and with a cluster. Usage: everyday.js LEADER
// FOLLOWER, where both arguments are ports.

const assert = require("node:assert");
const { Redis, Cluster } = require("ioredis");
const { createClient, createCluster, WatchError } = require("redis");

const ports = process.argv.slice(2).map(Number);
const nodes = ports.map((port) => ({ host: "127.0.0.1", port }));
const rootNodes = ports.map((port) => ({ url: `redis://127.0.0.1:${port}` }));

async function useIoredis(redis, key) {
  assert.equal(await redis.set(`${key}a`, "1", "EX", 100), "OK");
  assert.equal(await redis.get(`${key}a`), "1");
  assert.equal(await redis.getex(`${key}a`, "EX", 50), "1");
  assert.equal(await redis.incrbyfloat(`${key}f`, 0.1), "0.1");
  assert.equal(await redis.rename(`${key}f`, `${key}g`), "OK");
  assert.equal(await redis.getrange(`${key}g`, 0, 1), "0.");
  assert.deepEqual(await redis.mget(`${key}a`, `${key}none`), ["1", null]);
  assert.deepEqual(await redis.multi().incr(`${key}m`).get(`${key}m`).exec(), [[null, 1], [null, "1"]]);
  await assert.rejects(redis.multi().incr(`${key}m`).geoadd(`${key}h`, 1, 2, "a").exec(), /EXECABORT/);
  assert.equal(await redis.get(`${key}m`), "1");
  await redis.watch(`${key}m`);
  assert.deepEqual(await redis.multi().incr(`${key}m`).exec(), [[null, 2]]);
  await redis.watch(`${key}m`);
  await redis.incr(`${key}m`);
  assert.equal(await redis.multi().incr(`${key}m`).exec(), null);
  const pipeline = redis.pipeline();
  for (let turn = 0; turn < 3000; turn += 1) pipeline.incr(`${key}n`).set(`${key}long`, "x".repeat(10_000), "GET");
  assert.ok((await pipeline.exec()).every(([error]) => error === null));
  assert.equal(await redis.get(`${key}n`), "3000");
  await assert.rejects(redis.geoadd(`${key}h`, 1, 2, "a"), /unknown command/);
}

async function useNodeRedis(redis, key) {
  assert.equal(await redis.set(`${key}a`, "1", { EX: 100 }), "OK");
  assert.equal(await redis.getEx(`${key}a`, { type: "EX", value: 50 }), "1");
  assert.equal(await redis.renameNX(`${key}a`, `${key}b`), 1);
  assert.ok((await redis.expireTime(`${key}b`)) > 1_000_000_000);
  assert.deepEqual(await redis.multi().incr(`${key}m`).get(`${key}m`).exec(), [1, "1"]);
  await assert.rejects(redis.multi().incr(`${key}m`).geoPos(`${key}h`, "a").exec(), /EXECABORT|unknown command/);
  assert.equal(await redis.get(`${key}m`), "1");
  const replies = await Promise.all(Array.from({ length: 3000 }, () => redis.incr(`${key}n`)));
  assert.equal(replies.at(-1), 3000);
  await assert.rejects(redis.geoPos(`${key}h`, "a"), /unknown command/);
}

async function all() {
  const plain = new Redis(ports[0]);
  await useIoredis(plain, "{ioredis}");
  await plain.quit();
  for (const scaleReads of ["master", "slave"]) {
    const cluster = new Cluster(nodes, { scaleReads });
    await cluster.set("{ioredis}b", scaleReads);
    assert.equal(cluster.nodes("all").length, 2, "the third server is dead");
    if (scaleReads === "master") await useIoredis(cluster, "{ioredis-cluster}");
    await cluster.quit();
  }
  const client = await createClient(rootNodes[0]).connect();
  await useNodeRedis(client, "{node-redis}");
  await client.watch("n");
  assert.deepEqual(await client.multi().incr("n").exec(), [1]);
  await client.watch("n");
  await client.incr("n");
  await assert.rejects(client.multi().incr("n").exec(), WatchError);
  assert.equal((await client.clientInfo()).db, 0);
  await client.close();
  for (const useReplicas of [false, true]) {
    const cluster = await createCluster({ rootNodes, useReplicas }).connect();
    await cluster.set("{node-redis}b", "1");
    if (!useReplicas) await useNodeRedis(cluster, "{node-redis-cluster}");
    await cluster.close();
  }
}

all().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
