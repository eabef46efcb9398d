// Adds and processes BullMQ jobs, for `standalone.rs`. Usage: node queues.js PORT JOBS
//
// Prints the number of completed jobs, and the seconds that they took, without the preparation.

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const AT_A_TIME = 64;
const TIMEOUT_MS = 60_000;

const [port, jobs] = process.argv.slice(2).map(Number);
const connection = { host: "127.0.0.1", port };
const queue = new Queue(`bench-${process.pid}`, { connection });

// Runs `work`, and returns the seconds that it took. If it fails, the caller still counts what was done.
async function timed(work) {
  const began = performance.now();
  const timeout = sleep(TIMEOUT_MS).then(() => Promise.reject(new Error("it takes too long")));
  await Promise.race([work(), timeout]).catch((error) => console.error(`BullMQ: ${error.message.slice(0, 200)}`));
  return (performance.now() - began) / 1000;
}

async function processJobs() {
  const worker = new Worker(queue.name, async () => {}, { connection, concurrency: AT_A_TIME });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let [added, completed] = [0, 0];
  const done = new Promise((resolve, reject) => {
    worker.on("completed", () => ++completed === jobs && resolve()).on("error", reject);
  });
  const add = async () => {
    while (added < jobs) await queue.add("task", { number: added++ });
  };
  const seconds = await timed(() => Promise.all([done, ...Array.from({ length: AT_A_TIME }, add)]));
  return [completed, seconds];
}

processJobs().then((figures) => {
  console.log(figures.join(" "));
  process.exit(0);
});
