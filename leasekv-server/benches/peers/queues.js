// The work of job queues, for `requests.rs`. Usage: node queues.js TASK PORT JOBS
//
// Prints the number of jobs that the task has dealt with, and the seconds that it took, without the preparation.

const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const AT_A_TIME = 64;
const PIPELINE = 1000;
const DUE_JOB_BYTES = 700;
const KEPT = 100;
const TIMEOUT_MS = 60_000;

// Like Laravel's queue, moves all due jobs from a sorted set to a list, and adds a notification for each.
const MOVE_DUE_JOBS = `
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1])
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do
  local last = math.min(first + 99, #due)
  redis.call('RPUSH', KEYS[2], unpack(due, first, last))
  for _ = first, last do redis.call('RPUSH', KEYS[3], 1) end
end
return due`;

const task = process.argv[2];
const [port, jobs] = process.argv.slice(3).map(Number);
const connection = { host: "127.0.0.1", port };
const redis = new Redis(connection);
const queue = new Queue(`bench-${process.pid}`, { connection });

// Runs `work`, and returns the seconds that it took. If it fails, the caller still counts what was done.
async function timed(work) {
  const began = performance.now();
  const timeout = sleep(TIMEOUT_MS).then(() => Promise.reject(new Error("it takes too long")));
  await Promise.race([work(), timeout]).catch((error) => console.error(`${task}: ${error.message.slice(0, 200)}`));
  return (performance.now() - began) / 1000;
}

// Calls `add` with a pipeline and each job's number, and sends the pipelines.
async function forEachJob(add) {
  for (let first = 0; first < jobs; first += PIPELINE) {
    const pipeline = redis.pipeline();
    for (let number = first; number < Math.min(first + PIPELINE, jobs); number++) add(pipeline, number);
    for (const [error] of await pipeline.exec()) if (error) throw error;
  }
}

// Stores `jobs` copies of the job `model`, which is much faster than adding them. `list` enters a copy's ID somewhere.
async function copy(model, list) {
  const fields = await redis.hgetall(queue.toKey(model.id));
  await forEachJob((pipeline, number) => {
    pipeline.hset(queue.toKey(`copy-${number}`), fields);
    list(pipeline, `copy-${number}`, number);
  });
}

async function addWaitingJobs() {
  const model = await queue.add("task", { number: 0 });
  await copy(model, (pipeline, id) => pipeline.lpush(queue.toKey("wait"), id));
  await model.remove();
}

async function countCopies() {
  let count = 0;
  for (let first = 0; first < jobs; first += PIPELINE) {
    const length = Math.min(PIPELINE, jobs - first);
    count += await redis.exists(Array.from({ length }, (_, offset) => queue.toKey(`copy-${first + offset}`)));
  }
  return count;
}

// The texts differ only in a few bytes, which is the worst case for a hash function that samples a string.
function dueJob(number) {
  const job = { displayName: "App\\Jobs\\SendMail", attempts: 0, id: String(number).padStart(8, "0"), data: "" };
  job.data = "x".repeat(DUE_JOB_BYTES - JSON.stringify(job).length);
  return JSON.stringify(job);
}

const tasks = {
  async process() {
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
  },

  // The parent runs after all of its children, and counts their results.
  async flow() {
    const work = async (job) => (job.name === "child" ? 1 : Object.keys(await job.getChildrenValues()).length);
    const worker = new Worker(queue.name, work, { connection, concurrency: AT_A_TIME });
    let results = 0;
    const done = new Promise((resolve, reject) => {
      worker.on("completed", (job, count) => job.name === "parent" && resolve((results = count))).on("error", reject);
    });
    const children = Array.from({ length: jobs }, () => ({ name: "child", queueName: queue.name }));
    const add = () => new FlowProducer({ connection }).add({ name: "parent", queueName: queue.name, children });
    const seconds = await timed(() => Promise.all([done, add()]));
    return [results, seconds];
  },

  async due() {
    const keys = ["delayed", "ready", "notify"].map((name) => queue.toKey(name));
    await forEachJob((pipeline, number) => pipeline.zadd(keys[0], number, dueJob(number)));
    const seconds = await timed(() => redis.eval(MOVE_DUE_JOBS, keys.length, ...keys, jobs));
    return [await redis.llen(keys[1]), seconds];
  },

  async drain() {
    await addWaitingJobs();
    const seconds = await timed(() => queue.drain());
    return [jobs - (await countCopies()), seconds];
  },

  async getJobs() {
    await addWaitingJobs();
    let found = [];
    const seconds = await timed(async () => (found = await queue.getJobs(["waiting"])));
    return [found.length, seconds];
  },

  async removeOnComplete() {
    const worker = new Worker(queue.name, async () => {}, { connection });
    const complete = async (options) => {
      const [[job]] = await Promise.all([once(worker, "completed"), queue.add("task", { number: 0 }, options)]);
      return job;
    };
    const model = await complete({});
    await copy(model, (pipeline, id, number) => pipeline.zadd(queue.toKey("completed"), number, id));
    // The jobs to keep are newer than the copies, so all copies are to be removed.
    for (let count = 1; count < KEPT; count++) await complete({});
    const seconds = await timed(() => complete({ removeOnComplete: { count: KEPT } }));
    return [jobs - (await countCopies()), seconds];
  },
};

tasks[task]().then((figures) => {
  console.log(figures.join(" "));
  process.exit(0);
});
