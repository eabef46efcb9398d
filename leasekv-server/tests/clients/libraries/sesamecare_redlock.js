// @sesamecare-oss/redlock: a newer version of redlock, which extends a lock while a function runs.

const assert = require("node:assert");
const { Redis } = require("ioredis");
const { Redlock } = require("@sesamecare-oss/redlock");
const { HOUR_MS, assertHolders } = require("../contention");
const { connection } = require("../members");

const client = new Redis(connection);
client.on("error", () => {});
const redlock = new Redlock([client], { retryCount: 0 });

exports.use = async () => {
  await redlock.using(["{users}a", "{users}b"], 5000, async (signal) => {
    await assert.rejects(redlock.acquire(["{users}b"], 5000));
    assert.equal(signal.aborted, false);
  });
  const lock = await redlock.acquire(["{users}a"], 5000);
  await lock.release();
};

exports.contend = (clients) => assertHolders(1, clients, async (client) => {
  const lock = await new Redlock([client], { retryCount: -1 }).acquire(["{users}a", "{users}b"], HOUR_MS);
  return () => lock.release();
});
