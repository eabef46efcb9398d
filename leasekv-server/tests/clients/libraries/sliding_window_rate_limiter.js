// sliding-window-rate-limiter: its script names each request by `TIME`, so requests with the same time count as one.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { Redis } = require("ioredis");
const { SlidingWindowRateLimiter } = require("sliding-window-rate-limiter");
const { HOUR_MS, assertAdmits } = require("../contention");
const { connection } = require("../members");

const redis = new Redis(connection);
redis.on("error", () => {});
const limiter = SlidingWindowRateLimiter.createLimiter({ redis, interval: HOUR_MS });

exports.use = async () => {
  const user = randomUUID();
  const { token } = await limiter.reserve(user, 2);
  assert.ok((await limiter.reserve(user, 2)).token > token);
  assert.equal((await limiter.reserve(user, 2)).token, undefined);
  assert.equal((await limiter.cancel(user, token)).canceled, 1);
  assert.equal((await limiter.check(user, 2)).usage, 1);
};

exports.contend = (clients) => assertAdmits(10, clients.map((redis) => {
  const limiter = SlidingWindowRateLimiter.createLimiter({ redis, interval: HOUR_MS });
  return async () => (await limiter.reserve("contended", 10)).token !== undefined;
}));
