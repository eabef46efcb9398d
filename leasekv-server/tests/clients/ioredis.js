// Sets and gets keys with ioredis until stdin ends, and then reads all of them once more.
//
// Usage: ioredis.js cluster|sentinel PORT... The first argument selects ioredis' Cluster mode or its Sentinel mode.
// Prints its requests and replies to stdout, as lines of a history. `embedded.rs` does the same in Rust.

const { Cluster, Redis } = require("ioredis");

const WORKERS = 4, KEYS = 3;
let isOver = false;

function note(event) {
  console.log(JSON.stringify({ time_ns: Number(process.hrtime.bigint()), ...event }));
}

async function work(worker, redis) {
  let number = 0;
  async function ask(key, value) {
    const client = worker.toString(16).padStart(4, "0");
    const about = { client, mid: `${worker}.${number}`, request: number, key };
    number += 1;
    if (value === undefined) {
      note({ event: "invoke", op: "get", ...about });
      note({ event: "ok", op: "get", value: await redis.get(key), ...about });
    } else {
      note({ event: "invoke", op: "put", value, ...about });
      await redis.set(key, value);
      note({ event: "ok", op: "put", ...about });
    }
  }
  for (let turn = 0; !isOver; turn += 1) {
    await ask(`${worker}.${turn % KEYS}`, `${worker}.${turn}`);
    await ask(`${turn % WORKERS}.${turn % KEYS}`);
  }
  for (let key = 0; key < WORKERS * KEYS; key += 1) {
    await ask(`${key % WORKERS}.${Math.floor(key / WORKERS)}`);
  }
}

const [kind, ...ports] = process.argv.slice(2);
const members = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const redis = kind === "cluster" ? new Cluster(members) : new Redis({ sentinels: members, name: "mymaster" });
// ioredis reports each lost connection, even if it retries the requests.
redis.on("error", () => {});
process.stdin.resume().on("end", () => (isOver = true));
const workers = Array.from({ length: WORKERS }, (_, worker) => work(worker, redis));
Promise.all(workers).then(() => redis.quit());
