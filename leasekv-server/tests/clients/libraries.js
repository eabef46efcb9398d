// Uses libraries for Redis as their manuals show, before and after the leader is killed.
//
// `members.js` describes the arguments. Each file `libraries/*.js` is an example for one library. See `libraries.py`
// for the procedure.

const fs = require("node:fs");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");

const PATIENCE_MS = 30_000;

// Calls a function until it succeeds, and returns the number of failures.
async function insist(use) {
  const end = Date.now() + PATIENCE_MS;
  for (let failures = 0; ; failures += 1) {
    try {
      await use();
      return failures;
    } catch (error) {
      if (Date.now() > end) throw error;
      await sleep(50);
    }
  }
}

async function all() {
  const examples = new Map();
  const folder = path.join(__dirname, "libraries");
  for (const name of fs.readdirSync(folder).filter((name) => name.endsWith(".js")).sort()) {
    try {
      const { use } = require(path.join(folder, name));
      await use();
      examples.set(name, use);
    } catch (error) {
      throw new Error(`in ${name}`, { cause: error });
    }
  }
  console.log("ready");
  for await (const _ of process.stdin);
  for (const [name, use] of examples) {
    console.error(`${name} works again after ${await insist(use)} errors`);
  }
}

all().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
