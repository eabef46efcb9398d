// Tests the library rate-limiter-flexible. A user has a quota of six points and each request costs two, so the fourth
// request must be refused.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { Redis } = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const { HOUR_MS, assertAdmits } = require("../contention");
const { connection } = require("../members");

const storeClient = new Redis(connection);
storeClient.on("error", () => {});
const limiter = new RateLimiterRedis({ storeClient, points: 6, duration: 60, blockDuration: 60 });

exports.use = async () => {
  const user = randomUUID();
  for (const remaining of [4, 2, 0]) assert.equal((await limiter.consume(user, 2)).remainingPoints, remaining);
  await assert.rejects(limiter.consume(user, 2), (refusal) => refusal.msBeforeNext > 0);
  await limiter.delete(user);
  await limiter.consume(user, 2);
};

exports.contend = (clients) => assertAdmits(10, clients.map((storeClient) => {
  const limiter = new RateLimiterRedis({ storeClient, points: 10, duration: HOUR_MS / 1000 });
  return () => limiter.consume("contended").then(() => true, (refusal) => {
    if (refusal instanceof RateLimiterRes) return false;
    throw refusal;
  });
}));
