// node-redis: transactions, WATCH, and a script.

const assert = require("node:assert");
const { createCluster, defineScript } = require("redis");
const { cluster, createNodeRedis, url } = require("../members");

const scripts = {
  add: defineScript({
    NUMBER_OF_KEYS: 1,
    SCRIPT: "return redis.call('GET', KEYS[1]) + ARGV[1];",
    parseCommand(parser, key, toAdd) {
      parser.pushKey(key);
      parser.push(toAdd.toString());
    },
    transformReply: (reply) => reply,
  }),
};
const clients = [createNodeRedis({ scripts })];
if (!url) clients.push(createCluster({ ...cluster, scripts }));
const connected = clients.map((client) => client.on("error", () => {}).connect());

exports.use = async () => {
  for (const client of await Promise.all(connected)) {
    assert.deepEqual(await client.multi().set("key", "1").get("key").exec(), ["OK", "1"]);
    assert.equal(await client.add("key", 2), 3);
  }
};
