// @fastify/rate-limit: two requests a minute.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const fastify = require("fastify");
const rateLimit = require("@fastify/rate-limit");
const { Redis } = require("ioredis");
const { HOUR_MS, assertAdmits, isAdmitted } = require("../contention");
const { connection } = require("../members");

const redis = new Redis(connection, { connectTimeout: 500, maxRetriesPerRequest: 1 });
redis.on("error", () => {});

async function start(options) {
  const server = fastify({ pluginTimeout: 0 });
  await server.register(rateLimit, { ...options, keyGenerator: (request) => request.headers.user });
  server.get("/", async () => "hello");
  return server;
}

const started = start({ max: 2, redis });

exports.use = async () => {
  const headers = { user: randomUUID() };
  const server = await started;
  for (const status of [200, 200, 429]) assert.equal((await server.inject({ url: "/", headers })).statusCode, status);
};

exports.contend = async (clients) => {
  const headers = { user: randomUUID() };
  const servers = await Promise.all(clients.map((redis) => start({ max: 10, timeWindow: HOUR_MS, redis })));
  const request = async (server) => isAdmitted((await server.inject({ url: "/", headers })).statusCode);
  await assertAdmits(10, servers.map((server) => () => request(server)));
};
