// Checks the promises of limiters, locks and semaphores while 50 connections of ioredis compete. See `contention.py`
// for the arguments and the procedure.

const assert = require("node:assert");
const { randomUUID } = require("node:crypto");
const fs = require("node:fs");
const path = require("node:path");
const { Redis } = require("ioredis");
const { members } = require("./members");

const CONNECTIONS = 50;
const REQUESTS_PER_CONNECTION = 10;
// A library hangs if no client makes progress for this long.
const PATIENCE_MS = 300_000;
// The length of windows and TTLs. None ends during a test, however slow the machine is.
exports.HOUR_MS = 3_600_000;

// `undefined` if another script has loaded this one.
let watchdog;

// Repeats each connection's request, which returns whether it was admitted. Exactly `limit` must be.
exports.assertAdmits = async (limit, requests) => {
  let admitted = 0;
  await Promise.all(requests.map(async (request) => {
    for (let sent = 0; sent < REQUESTS_PER_CONNECTION; sent += 1) {
      if (await request()) admitted += 1;
      watchdog?.refresh();
    }
  }));
  assert.equal(admitted, limit, `${admitted} of ${requests.length * REQUESTS_PER_CONNECTION} admitted, not ${limit}`);
};

// Lets each client take a lock or a semaphore once, which must never have more than `limit` holders. A sole holder
// must also read what the previous one wrote. `acquire` waits for a client's turn, and returns a function that ends it.
exports.assertHolders = async (limit, clients, acquire) => {
  const counter = randomUUID();
  let holders = 0;
  await Promise.all(clients.map(async (client) => {
    const release = await acquire(client);
    holders += 1;
    assert.ok(holders <= limit, `${holders} holders, but the limit is ${limit}`);
    await client.set(counter, Number(await client.get(counter)) + 1);
    holders -= 1;
    await release();
    watchdog?.refresh();
  }));
  if (limit === 1) assert.equal(Number(await clients[0].get(counter)), clients.length, "an increment is lost");
};

// Whether a limiter's HTTP status admits the request. A failure must not count as a refusal.
exports.isAdmitted = (status) => {
  assert.ok([200, 429].includes(status), `the status is ${status}`);
  return status === 200;
};

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function all() {
  watchdog = setTimeout(fail, PATIENCE_MS, "it hangs");
  const clients = Array.from({ length: CONNECTIONS }, (_, number) => new Redis(members[number % members.length]));
  await Promise.all(clients.map((client) => client.ping()));
  const folder = path.join(__dirname, "libraries");
  const contends = (name) => fs.readFileSync(path.join(folder, name), "utf8").includes("exports.contend =");
  const examples = fs.readdirSync(folder).filter((name) => name.endsWith(".js") && contends(name)).sort();
  assert.ok(examples.length > 0);
  for (const name of examples) {
    process.stderr.write(`${name}: `);
    const start = performance.now();
    await require(path.join(folder, name)).contend(clients);
    console.error(`${((performance.now() - start) / 1000).toFixed(1)} s`);
  }
}

if (require.main === module) all().then(() => process.exit(0), fail);
