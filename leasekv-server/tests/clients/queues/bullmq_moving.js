// A BullMQ application that has jobs in every state when it is stopped.
//
// Every tenth job is delayed. With HOLD_FROM=N, the worker never ends a job from the number N on. So two jobs stay
// active, and all later ones wait. Without it, the worker also runs the delayed jobs.

const { Queue, Worker } = require("bullmq");
const jobs = require("../jobs");
const { url } = require("../members");

const connection = { url };
const queue = new Queue("example", { connection }).on("error", console.error);
const holdFrom = Number(process.env.HOLD_FROM ?? Infinity);
// The jobs of a stopped worker are requeued when their locks have expired.
const options = { connection, concurrency: 2, lockDuration: 5_000, stalledInterval: 500 };
const run = ({ data }) => (data.number < holdFrom ? jobs.run(data.number) : new Promise(() => {}));

jobs.main(
  (number) => queue.add("task", { number }, { delay: number % 10 === 0 ? 3_600_000 : 0 }),
  async () => {
    if (holdFrom === Infinity) await queue.promoteJobs();
    return new Worker("example", run, options).on("error", console.error);
  },
);
