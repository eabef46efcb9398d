// Bull.

const Queue = require("bull");
const jobs = require("../jobs");
const { viaSentinel } = require("../members");

// If the reply to a fetch is lost, the job is requeued when its lock expires. Both settings default to 30 seconds.
const settings = { lockDuration: 10_000, stalledInterval: 2000 };
const queue = new Queue("example", { redis: viaSentinel, settings }).on("error", console.error);

jobs.main(
  // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
  (number) => queue.add({ number }, { jobId: `job-${number}` }),
  () => queue.process((job) => jobs.run(job.data.number)),
);
