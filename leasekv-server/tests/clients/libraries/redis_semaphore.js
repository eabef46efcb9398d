// redis-semaphore: a library of distributed locks. This example acquires and releases its mutex and its semaphores.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { Redis } = require("ioredis");
const { MultiSemaphore, Mutex, Semaphore } = require("redis-semaphore");
const { HOUR_MS, assertAdmits, assertHolders } = require("../contention");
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

exports.contend = async (clients) => {
  const patient = { lockTimeout: HOUR_MS, acquireTimeout: HOUR_MS, retryInterval: 100 };
  const kinds = [
    [1, (client, key, options) => new Mutex(client, key, options)],
    [3, (client, key, options) => new Semaphore(client, key, 3, options)],
    // Each holder takes two of seven permits.
    [3, (client, key, options) => new MultiSemaphore(client, key, 7, 2, options)],
  ];
  for (const [limit, create] of kinds) {
    const [kept, shared] = [randomUUID(), randomUUID()];
    const once = { ...patient, acquireAttemptsLimit: 1, retryInterval: 0 };
    await assertAdmits(limit, clients.map((client) => () => create(client, kept, once).tryAcquire()));
    await assertHolders(limit, clients, async (client) => {
      const holder = create(client, shared, patient);
      await holder.acquire();
      return () => holder.release();
    });
  }
};
