// BullMQ.

const { Queue, Worker } = require("bullmq");
const jobs = require("../jobs");
const members = require("../members");

const connection = members.url ? { url: members.url } : members.connection;
const queue = new Queue("example", { connection }).on("error", console.error);
// If a worker takes a job but the reply is lost, the job stays locked until `lockDuration` has passed. A check that
// runs every `stalledInterval` then requeues it. Shorten both from their default of 30 seconds.
const recovery = { lockDuration: 10_000, stalledInterval: 500 };

jobs.main(
  async (number) => {
    if (process.env.LIST_WORKERS) await queue.getWorkers();
    // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
    await queue.add("task", { number }, { jobId: `job-${number}` });
  },
  () => new Worker("example", (job) => jobs.run(job.data.number), { connection, ...recovery }).on("error", console.error),
);
