// @fastify/rate-limit: two requests a minute.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const fastify = require("fastify");
const rateLimit = require("@fastify/rate-limit");
const { Redis } = require("ioredis");
const { connection } = require("../members");

const redis = new Redis(connection, { connectTimeout: 500, maxRetriesPerRequest: 1 });
redis.on("error", () => {});

async function start() {
  const server = fastify();
  await server.register(rateLimit, { max: 2, redis, keyGenerator: (request) => request.headers.user });
  server.get("/", async () => "hello");
  return server;
}

const started = start();

exports.use = async () => {
  const headers = { user: randomUUID() };
  const server = await started;
  for (const status of [200, 200, 429]) assert.equal((await server.inject({ url: "/", headers })).statusCode, status);
};
