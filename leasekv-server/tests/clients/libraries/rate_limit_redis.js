// rate-limit-redis: a store for express-rate-limit.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const { Redis } = require("ioredis");
const { RedisStore } = require("rate-limit-redis");
const { HOUR_MS, assertAdmits, isAdmitted } = require("../contention");
const { connection } = require("../members");

const client = new Redis(connection);
client.on("error", () => {});

async function start(client, options) {
  const store = new RedisStore({ sendCommand: (command, ...args) => client.call(command, ...args) });
  const app = express();
  app.use(rateLimit({ ...options, store, keyGenerator: (request) => request.get("user") }));
  app.get("/", (_, response) => response.send("hello"));
  const server = app.listen(0, "127.0.0.1");
  // Closing an idle connection could reset a request that a slow machine sends just then.
  server.keepAliveTimeout = 0;
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

const started = start(client, { windowMs: 60_000, limit: 2 });

exports.use = async () => {
  const headers = { user: randomUUID() };
  for (const status of [200, 200, 429]) assert.equal((await fetch(await started, { headers })).status, status);
};

exports.contend = async (clients) => {
  const headers = { user: randomUUID() };
  const urls = await Promise.all(clients.map((client) => start(client, { windowMs: HOUR_MS, limit: 10 })));
  await assertAdmits(10, urls.map((url) => async () => isAdmitted((await fetch(url, { headers })).status)));
};
