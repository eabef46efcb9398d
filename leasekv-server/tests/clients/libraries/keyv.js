// @keyv/redis: a store for Keyv, which many caches are built on.

const assert = require("node:assert");
const { default: KeyvRedis } = require("@keyv/redis");
const { default: Keyv } = require("keyv");
const { createNodeRedis, url } = require("../members");

const keyv = new Keyv(new KeyvRedis(url ?? createNodeRedis()), { namespace: "users" });
keyv.on("error", () => {});

exports.use = async () => {
  await keyv.set("foo", { bar: 1 }, 60_000);
  assert.deepEqual(await keyv.get("foo"), { bar: 1 });
  assert.equal(await keyv.delete("foo"), true);
  assert.equal(await keyv.get("foo"), undefined);
  await keyv.set("foo", "baz");
  await keyv.clear();
  assert.equal(await keyv.get("foo"), undefined);
};
