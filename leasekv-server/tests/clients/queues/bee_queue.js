// Bee-Queue. Its default client does not support Sentinel, so ioredis is used.

const Queue = require("bee-queue");
const { buildCache } = require("bee-queue/lib/lua");
const ioredis = require("ioredis");
const jobs = require("../jobs");
const { connection } = require("../members");

// Bee-Queue recognises an ioredis client only if its class is named `Redis`.
class Redis extends ioredis.Redis {}
const redis = new Redis(connection);
// Bee-Queue loads its scripts only at its start, and a new leader may lack some.
redis.on("ready", () => buildCache(redis).catch(console.error));

const queue = new Queue("example", { redis, isWorker: jobs.isWorker });
queue.on("error", console.error);

jobs.main(
  // ioredis repeats unanswered requests. Without an ID, that could add a job twice.
  (number) => queue.createJob({ number }).setId(`job-${number}`).save(),
  () => {
    queue.process((job) => jobs.run(job.data.number));
    // If the reply that hands a job to this worker is lost, the job counts as active but never runs. This check queues
    // such jobs again.
    queue.checkStalledJobs(1000);
  },
);
