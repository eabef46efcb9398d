// rate-limit-redis: a store for express-rate-limit.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const { Redis } = require("ioredis");
const { RedisStore } = require("rate-limit-redis");
const { connection } = require("../members");

async function start() {
  const client = new Redis(connection);
  client.on("error", () => {});
  const store = new RedisStore({ sendCommand: (command, ...args) => client.call(command, ...args) });
  const app = express();
  app.use(rateLimit({ windowMs: 60_000, limit: 2, store, keyGenerator: (request) => request.get("user") }));
  app.get("/", (_, response) => response.send("hello"));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

const started = start();

exports.use = async () => {
  const headers = { user: randomUUID() };
  for (const status of [200, 200, 429]) assert.equal((await fetch(await started, { headers })).status, status);
};
