// ioredis: transactions and a custom command.

const assert = require("node:assert");
const { Cluster, Redis } = require("ioredis");
const { connection, members, url } = require("../members");

const clients = [new Redis(connection)];
if (!url) clients.push(new Cluster(members));
for (const client of clients) {
  client.on("error", () => {});
  client.defineCommand("myecho", { numberOfKeys: 2, lua: "return {KEYS[1],KEYS[2],ARGV[1],ARGV[2]}" });
}

exports.use = async () => {
  for (const client of clients) {
    const replies = await client.multi().set("foo", "bar").get("foo").exec();
    assert.deepEqual(replies, [[null, "OK"], [null, "bar"]]);
    assert.deepEqual(await client.myecho("{k}1", "{k}2", "a1", "a2"), ["{k}1", "{k}2", "a1", "a2"]);
  }
};
