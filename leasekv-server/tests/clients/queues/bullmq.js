// BullMQ.

const { Queue, Worker } = require("bullmq");
const jobs = require("../jobs");
const { viaSentinel: connection } = require("../members");

const queue = new Queue("example", { connection }).on("error", console.error);
// If the reply to a fetch is lost, the job is requeued when its lock expires. Both settings default to 30 seconds.
const recovery = { lockDuration: 10_000, stalledInterval: 500 };

jobs.main(
  // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
  (number) => queue.add("task", { number }, { jobId: `job-${number}` }),
  () => new Worker("example", (job) => jobs.run(job.data.number), { connection, ...recovery }).on("error", console.error),
);
