// redis-semaphore: a library of distributed locks. This example acquires and releases its mutex and its semaphores.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { Redis } = require("ioredis");
const { MultiSemaphore, Mutex, Semaphore } = require("redis-semaphore");
const { connection } = require("../members");

const client = new Redis(connection);
client.on("error", () => {});

exports.use = async () => {
  const mutex = new Mutex(client, "lockingResource", { lockTimeout: 1000 });
  await mutex.acquire();
  assert.equal(await new Mutex(client, "lockingResource", { acquireAttemptsLimit: 1 }).tryAcquire(), false);
  await mutex.release();

  const [key, permits] = [randomUUID(), 3];
  const holders = [new Semaphore(client, key, permits), new MultiSemaphore(client, key, permits, 2)];
  const late = new Semaphore(client, key, permits, { acquireAttemptsLimit: 1 });
  for (const holder of holders) await holder.acquire();
  assert.equal(await late.tryAcquire(), false);
  for (const holder of holders) await holder.release();
  assert.equal(await late.tryAcquire(), true);
  await late.release();
};
