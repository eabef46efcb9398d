// Tests the session store connect-redis with an Express app that counts a browser's visits in its session.

const assert = require("node:assert");
const { once } = require("node:events");
// The package exports its name only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const express = require("express");
const session = require("express-session");
const { createNodeRedis } = require("../members");

async function start() {
  const client = await createNodeRedis().on("error", () => {}).connect();
  const app = express();
  app.use(session({ store: new RedisStore({ client }), resave: false, saveUninitialized: false, secret: "keyboard cat" }));
  app.get("/", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.send(String(request.session.visits));
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

const started = start();

exports.use = async () => {
  const first = await fetch(await started);
  assert.equal(await first.text(), "1");
  const headers = { cookie: first.headers.get("set-cookie").split(";")[0] };
  const second = await fetch(await started, { headers });
  assert.equal(await second.text(), "2");
};
