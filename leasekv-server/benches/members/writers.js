// Writes with ioredis in cluster mode until stdin ends. `writers.py` describes the arguments and the output.

const readline = require("node:readline");
const { Cluster } = require("ioredis");

const [clients, keys, ...ports] = process.argv.slice(2).map(Number);
const members = ports.map((port) => ({ host: "127.0.0.1", port }));
const empty = () => ({ writes: 0, longest_ms: 0, errors: {} });
const VALUE = "v".repeat(100);
// For each client, the time at which its current write began.
const starts = [];
let tally = empty();

async function write(client) {
  const redis = new Cluster(members);
  // ioredis reports each lost connection, even if it retries the requests.
  redis.on("error", () => {});
  for (let number = client; ; number += clients) {
    starts[client] = performance.now();
    try {
      await redis.set(`key:${number % keys}`, VALUE);
      tally.writes += 1;
    } catch (error) {
      tally.errors[error] = (tally.errors[error] ?? 0) + 1;
    }
    tally.longest_ms = Math.max(tally.longest_ms, performance.now() - starts[client]);
  }
}

function report() {
  tally.longest_ms = Math.max(tally.longest_ms, performance.now() - Math.min(...starts));
  console.log(JSON.stringify(tally));
  tally = empty();
}

for (let client = 0; client < clients; client += 1) write(client);
readline.createInterface({ input: process.stdin }).on("line", report).on("close", () => process.exit());
