// Runs three members under a steady mix of work, and fails if the memory of one of them grows. Needs Linux.
// Usage: NODE_PATH=target/clients/node_modules node run.js PROGRAM [SECONDS]
//
// In the default of 20 minutes, a member's peak in the last five may be a tenth above that of minutes 3 to 8. With
// another duration, these windows scale. Exit status: 0 passed, 1 failed, 2 wrong arguments.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");

const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

// The run has 20 periods. Each window has the index of its first period, and that of the one after its last.
const PERIODS = 20;
const EARLY = [3, 8];
const LATE = [15, 20];
const MAX_GROWTH = 1.1;
const HOST = "127.0.0.1";

const SCRIPT = `
  redis.call('LPUSH', KEYS[1], ARGV[1])
  redis.call('LMOVE', KEYS[1], KEYS[2], 'RIGHT', 'LEFT')
  redis.call('ZADD', KEYS[3], ARGV[1], ARGV[1])
  redis.call('ZREMRANGEBYRANK', KEYS[3], 0, -201)
  return redis.call('LREM', KEYS[2], 1, ARGV[1])`;

const range = (count) => [...Array(count).keys()];

function fail(problem) {
  console.error(problem);
  process.exit(1);
}

async function freePorts(count) {
  const servers = range(count).map(() => net.createServer().listen(0, HOST));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

// Starts the members, and returns their process IDs and standalone ports once they are ready.
async function startMembers(program) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "leasekv-steady-"));
  const ports = await freePorts(9);
  const addresses = range(3).map((at) => `${HOST}:${ports[at]}`);
  const members = range(3).map((at) => {
    const [listen, standalone, http] = [0, 3, 6].map((first) => `${HOST}:${ports[first + at]}`);
    const options = ["--members", addresses.join(), "--data", path.join(directory, `${at + 1}`)];
    options.push("--listen", listen, "--listen-standalone", standalone, "--http", http, "--end-with-parent");
    const env = { PATH: process.env.PATH, RUST_LOG: "warn" };
    const child = spawn(program, options, { env, stdio: ["ignore", "ignore", "inherit"] });
    child.on("error", fail).on("exit", (status, signal) => fail(`member ${at + 1} has ended: ${signal ?? status}`));
    process.on("exit", () => child.kill("SIGKILL"));
    return { pid: child.pid, port: ports[3 + at], http };
  });
  process.on("exit", () => fs.rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
  const isReady = (member) => fetch(`http://${member.http}/ready`).then((it) => it.ok, () => false);
  for (let tries = 0; !(await Promise.all(members.map(isReady))).every(Boolean); tries++) {
    if (tries === 600) fail("the members do not become ready");
    await sleep(100);
  }
  return members;
}

// Returns a process's largest resident size since the last call, in MiB.
function takePeak(pid) {
  const kibibytes = /VmHWM:\s*(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8"))[1];
  fs.writeFileSync(`/proc/${pid}/clear_refs`, "5");
  return kibibytes / 1024;
}

// Runs a pipeline or a transaction, and fails if one of its commands does.
async function run(batch) {
  for (const [error] of await batch.exec()) if (error) throw error;
}

// Calls `step` with 0, 1, 2 and so on, at most `rate` times a second. Lost time is not made up for.
async function pace(rate, step) {
  for (let number = 0; ; number++) await Promise.all([step(number), sleep(1000 / rate)]);
}

// Starts the work, each kind at all members. The size of the keys is bounded. Returns the counters of finished steps.
async function startWork(members) {
  const connections = members.map(({ port }) => ({ host: HOST, port }));
  const connect = (at) => new Redis(connections[at]).on("error", console.error);
  const done = { jobs: 0, scripts: 0, transactions: 0, "stream entries": 0, "expiring keys": 0 };
  const start = (rate, step) => {
    const clients = range(3).map(connect);
    pace(rate, (number) => step(clients[number % 3], number)).catch(fail);
  };

  const first = connect(0);
  // Fill the part of the log that members keep in memory, and get past the first snapshot.
  const filling = "x".repeat(64 << 10);
  for (const _ of range(150)) await run(first.pipeline(range(8).map(() => ["set", "filling", filling])));
  const fields = range(100).flatMap((field) => [field, 0]);
  await run(first.pipeline(range(200).map((hash) => ["hset", `hash:${hash}`, ...fields])));
  await first.xgroup("CREATE", "stream", "group", "$", "MKSTREAM");
  const sha1 = await first.script("LOAD", SCRIPT);

  const queue = new Queue("steady", { connection: connections[0], streams: { events: { maxLen: 200 } } });
  pace(20, (number) => queue.add("task", { number }, { delay: number % 2 ? 100 : 0, removeOnComplete: 50 })).catch(fail);
  for (const [at, connection] of connections.entries()) {
    new Worker("steady", async (job) => job.data, { connection }).on("completed", () => done.jobs++).on("error", fail);
    const consumer = connect(at);
    pace(10, async () => {
      const found = await consumer.xreadgroup("GROUP", "group", at, "BLOCK", 1000, "STREAMS", "stream", ">");
      if (!found) return;
      const count = await consumer.xack("stream", "group", ...found[0][1].map(([id]) => id));
      done["stream entries"] += count;
    }).catch(fail);
  }
  start(40, (client, number) => client.xadd("stream", "MAXLEN", "~", 200, "*", "number", number));
  start(40, async (client, number) => {
    await client.evalsha(sha1, 3, "waiting", "active", "latest", number);
    done.scripts++;
  });
  start(5, async (client, number) => {
    await run(client.multi(range(200).map((hash) => ["hincrby", `hash:${hash}`, number % 100, 1])));
    done.transactions++;
  });
  // These make most of the log: enough for a snapshot about every two minutes.
  const value = "x".repeat(1000);
  start(25, async (client, number) => {
    await run(client.pipeline(range(20).map((key) => ["set", `session:${number}:${key}`, value, "PX", 2000])));
    done["expiring keys"] += 20;
  });
  return done;
}

async function main(program, seconds) {
  const members = await startMembers(program);
  const done = await startWork(members);
  members.forEach(({ pid }) => takePeak(pid));
  const periods = [];
  for (const period of range(PERIODS)) {
    const before = { ...done };
    await sleep((1000 * seconds) / PERIODS);
    const peaks = members.map(({ pid }) => takePeak(pid));
    const work = Object.fromEntries(Object.keys(done).map((kind) => [kind, done[kind] - before[kind]]));
    periods.push({ peaks, work });
    const counts = Object.entries(work).map(([kind, count]) => `${count} ${kind}`);
    console.log(`${period + 1}: ${peaks.map((it) => it.toFixed(1)).join(", ")} MiB; ${counts.join(", ")}`);
  }

  const windows = [EARLY, LATE].map((window) => periods.slice(...window));
  let hasPassed = true;
  for (const at of range(3)) {
    const [early, late] = windows.map((window) => Math.max(...window.map((it) => it.peaks[at])));
    const isFlat = late <= MAX_GROWTH * early;
    console.log(`member ${at + 1}: ${early.toFixed(1)} MiB, then ${late.toFixed(1)} MiB${isFlat ? "" : ": IT GROWS"}`);
    hasPassed &&= isFlat;
  }
  // Memory that is flat because the work has stopped proves nothing.
  for (const kind of Object.keys(done)) {
    if (windows.some((window) => window.every((it) => it.work[kind] === 0))) fail(`the ${kind} have stopped`);
  }
  process.exit(hasPassed ? 0 : 1);
}

const [program, seconds = 1200, ...surplus] = process.argv.slice(2);
if (!program || !(seconds > 0) || surplus.length > 0) {
  console.error("usage: run.js PROGRAM [SECONDS]");
  process.exit(2);
}
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => fail(`stopped by ${signal}`));
// Servers that hang while the keys are filled must not make this wait for ever.
setTimeout(() => fail("the run has not ended in time"), 1000 * seconds + 300_000);
main(program, Number(seconds)).catch(fail);
