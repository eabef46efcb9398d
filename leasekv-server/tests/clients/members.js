// The members of the test's cluster, from the command line, for the examples in `libraries`.

const ports = process.argv.slice(2).map(Number);
const members = ports.map((port) => ({ host: "127.0.0.1", port }));

exports.members = members;
// Options for ioredis' class `Redis`, with which it finds the leader through Sentinel commands.
exports.viaSentinel = { sentinels: members, name: "mymaster" };
// Options for createSentinel and createCluster of node-redis.
exports.sentinel = { name: "mymaster", sentinelRootNodes: members };
exports.cluster = { rootNodes: members.map((socket) => ({ socket })) };
