// redlock: a lock by the Redlock algorithm, with the cluster as its only server.

const assert = require("node:assert");
const { Redis } = require("ioredis");
const Redlock = require("redlock");
const { HOUR_MS, assertHolders } = require("../contention");
const { connection } = require("../members");

const client = new Redis(connection);
client.on("error", () => {});
const redlock = new Redlock([client], { retryCount: 0 });

exports.use = async () => {
  let lock = await redlock.lock("locks:account:322456", 1000);
  await assert.rejects(redlock.lock("locks:account:322456", 1000));
  lock = await lock.extend(1000);
  await lock.unlock();
};

exports.contend = (clients) => assertHolders(1, clients, async (client) => {
  const lock = await new Redlock([client], { retryCount: -1 }).lock("locks:account:322456", HOUR_MS);
  return () => lock.unlock();
});
