// Bull.

const Queue = require("bull");
const jobs = require("../jobs");
const { viaSentinel } = require("../members");

// A job whose reply was lost returns to the queue when its lock has expired. Both defaults are 30 seconds.
const settings = { lockDuration: 10_000, stalledInterval: 2000 };
const queue = new Queue("example", { redis: viaSentinel, settings }).on("error", console.error);

jobs.main(
  // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
  (number) => queue.add({ number }, { jobId: `job-${number}` }),
  () => queue.process((job) => jobs.run(job.data.number)),
);
