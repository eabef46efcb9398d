// Tells the examples in `libraries` and `queues` how to reach the test's cluster. They use the plain URL in the
// variable REDIS_URL. Without it, they ask the members on the command line as Sentinels.

const url = process.env.REDIS_URL;
const members = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));

exports.url = url;
exports.members = members;
// The first argument for ioredis' class `Redis`.
exports.connection = url ?? { sentinels: members, name: "mymaster" };
// Returns a client of node-redis that is not connected yet.
exports.createNodeRedis = (options) => {
  const { createClient, createSentinel } = require("redis");
  if (url) return createClient({ url, ...options });
  return createSentinel({ name: "mymaster", sentinelRootNodes: members, ...options });
};
// Options for createCluster of node-redis.
exports.cluster = { rootNodes: members.map((socket) => ({ socket })) };
