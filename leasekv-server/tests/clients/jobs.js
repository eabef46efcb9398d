// Test harness for the examples in `queues`. `queues.rs` describes the input and output.

const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

exports.isWorker = process.env.ROLE === "worker";

// Does the work of a job.
exports.run = async (number) => {
  await sleep(5);
  console.log(`ran ${number}`);
};

// Runs the worker or the producer. The producer adds a job for each line of stdin, without retries.
exports.main = async (add, work) => {
  if (exports.isWorker) return work();
  for await (const number of readline.createInterface(process.stdin)) {
    try {
      await add(Number(number));
      console.log(`added ${number}`);
    } catch (error) {
      console.error(error.message);
      console.log(`failed ${number}`);
      await sleep(50);
    }
  }
  process.exit(0);
};
