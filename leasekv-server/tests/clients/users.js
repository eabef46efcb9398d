// A Sentinel client and a cluster client log in as the manual's users. Each line of stdin has the suffix of the passwords.
// For each, the clients increment a key, and the script prints its value. The arguments are the members' ports.

const assert = require("node:assert");
const readline = require("node:readline");
const Redis = require("ioredis");
const { members } = require("./members");

function connect(suffix) {
  const login = { username: "app", password: `APP-${suffix}` };
  const sentinels = { sentinels: members, sentinelUsername: "sentinel", sentinelPassword: `SENTINEL-${suffix}` };
  return [
    new Redis({ name: "mymaster", failoverDetector: true, ...sentinels, ...login }),
    new Redis.Cluster(members, { redisOptions: login, maxRedirections: 1000 }),
  ].map((client) => client.on("error", console.error));
}

async function main() {
  let [present, clients] = [null, []];
  for await (const suffix of readline.createInterface({ input: process.stdin })) {
    if (suffix !== present) {
      clients.forEach((client) => client.disconnect());
      [present, clients] = [suffix, connect(suffix)];
    }
    for (const client of clients) {
      await client.eval("redis.call('INCR', KEYS[1])", 1, "app:count");
      await assert.rejects(client.get("foreign"), /NOPERM/);
    }
    console.log(await clients[0].get("app:count"));
  }
  process.exit();
}

main();
