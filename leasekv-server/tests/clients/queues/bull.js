// Bull.

const Queue = require("bull");
const jobs = require("../jobs");
const { connection } = require("../members");

// If a worker takes a job but the reply is lost, Bull requeues the job only after the job's lock has expired and a
// periodic check has noticed that. Shorten the lock and the interval of the check; both default to 30 seconds.
const settings = { lockDuration: 10_000, stalledInterval: 2000 };
const queue = new Queue("example", { redis: connection, settings }).on("error", console.error);

jobs.main(
  // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
  (number) => queue.add({ number }, { jobId: `job-${number}` }),
  () => queue.process((job) => jobs.run(job.data.number)),
);
