//! Measures the interpreter without a server or keys: `cargo bench --bench scripts`.
//!
//! Runs typical scripts many times, then a script that moves many jobs, and then scripts that never end. For these it
//! shows the longest time in which the interpreter did not ask whether to stop.

use std::hint::black_box;
use std::time::{Duration, Instant};

use leasekv_server::redis::script::{self, Failure, Runner, Script};
use leasekv_server::redis::{Protocol, Reply, Spec};

/// The number of runs of a typical script.
const RUNS: u32 = 20_000;
/// The number of jobs in the reply to `LRANGE`.
const JOBS: usize = 100_000;
/// The limits of a script.
const MAX_TIME: Duration = Duration::from_secs(2);
const MAX_BYTES: usize = 1 << 30;

/// Typical scripts of Redis client libraries, as (name, source).
const TYPICAL: [(&str, &str); 3] = [
    ("return", "return 1"),
    (
        "release a lock",
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    ),
    (
        "a job with 15 commands",
        "local options = cmsgpack.unpack(cmsgpack.pack({attempts = 3, delay = 0, name = ARGV[1]})) \
         local text = cjson.encode(options) \
         for i = 1, 15 do redis.call('hset', KEYS[1] .. ':' .. i, 'options', text, 'step', i) end \
         return {cjson.decode(text).name, 1}",
    ),
];

const MOVE_JOBS: &str = "local jobs = redis.call('lrange', KEYS[1], 0, -1) \
    for i = 1, #jobs, 100 do redis.call('rpush', 'ready', unpack(jobs, i, math.min(i + 99, #jobs))) end";

/// Scripts that run until they are stopped, as (name, source).
const ENDLESS: [(&str, &str); 11] = [
    ("an empty loop", "while true do end"),
    ("caught errors", "while true do pcall(error) end"),
    ("commands", "while true do redis.call('get', KEYS[1]) end"),
    ("small tables", "while true do local t = { {}, {}, {}, {} } end"),
    ("long strings", "local s = ('x'):rep(1e7) for i = 1, 1e9 do local t = s .. i end"),
    (
        "comparisons of long strings",
        "local a = ('x'):rep(1e7) .. 'a' local b = ('x'):rep(1e7) .. 'b' while true do local c = a < b end",
    ),
    (
        "a full table whose keys change",
        "local t = {} for i = 1, 32768 do t[i + 0.5] = i end for i = 1, 1e9 do t[i + 0.5] = nil t[-i] = i end",
    ),
    (
        "the first key of a table that was emptied",
        "local t = {} for i = 1, 1e6 do t[i] = i end for i = 1, 1e6 - 1 do t[i] = nil end while true do next(t) end",
    ),
    ("a pattern", "return ('a'):rep(1000):find(('a*'):rep(20) .. 'b')"),
    ("sorting", "local t = {} for i = 1, 1e5 do t[i] = i .. '' end while true do table.sort(t) end"),
    ("a table that shares its parts", "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)"),
];

/// Gives canned replies, and watches the time.
struct Stub {
    begun: Instant,
    last_asked: Instant,
    longest_gap: Duration,
}

impl Runner for Stub {
    fn call(&mut self, spec: &'static Spec, _: &[&[u8]], reply: &mut Reply<'_>) {
        match spec.name {
            "get" => reply.bulk(b"token"),
            "lrange" => {
                reply.array(JOBS);
                let padding = "x".repeat(340);
                for id in 0..JOBS {
                    reply.bulk(format!(r#"{{"a":"{padding}","id":{id},"b":"{padding}"}}"#).as_bytes());
                }
            }
            _ => reply.integer(1),
        }
    }

    fn allowance(&mut self, _: usize) -> Option<usize> {
        let now = Instant::now();
        self.longest_gap = self.longest_gap.max(now - self.last_asked);
        self.last_asked = now;
        (now - self.begun < MAX_TIME).then_some(MAX_BYTES)
    }
}

/// Runs a script `runs` times. Returns its last result, the time of one run, and the longest gap in the last one.
fn measure(text: &str, runs: u32) -> (Result<(), Failure>, Duration, Duration) {
    let (sha1, text) = (&script::sha1(text.as_bytes()), text.as_bytes());
    let args = ["evalsha", sha1, "1", "key", "token"].map(str::as_bytes);
    let first = Instant::now();
    let run = |_| {
        let begun = Instant::now();
        let mut stub = Stub { begun, last_asked: begun, longest_gap: Duration::ZERO };
        let mut bytes = Vec::new();
        let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
        let result = script::run(Script { sha1, text }, &args, false, 0, &mut stub, &mut reply);
        black_box(bytes);
        (result, stub.longest_gap)
    };
    let (result, gap) = (0..runs).map(run).reduce(|_, last| last).expect("a run");
    (result, first.elapsed() / runs, gap)
}

fn main() {
    for (name, text) in TYPICAL {
        let (result, each, _) = measure(text, RUNS);
        result.expect(name);
        println!("{name}: {each:?}");
    }
    let (result, time, _) = measure(MOVE_JOBS, 1);
    result.expect("all jobs are moved");
    println!("move {JOBS} similar jobs of 700 bytes: {time:?}");
    for (name, text) in ENDLESS {
        let (result, _, gap) = measure(text, 1);
        let failure = result.expect_err(name);
        println!("{name}: {failure:?}, asked at least every {gap:?}");
    }
}
