//! Measures scripts without a server: `cargo bench --bench scripts`.
//!
//! Runs typical scripts many times, and then scripts that run as long as the execution budget allows.

use std::hint::black_box;
use std::time::Instant;

use leasekv_server::redis::{Keyspace, Protocol, Reply, find};

/// The number of runs of a typical script.
const RUNS: u32 = 20_000;

/// Typical scripts of Redis client libraries, as (name, source).
const TYPICAL: [(&str, &str); 3] = [
    ("return", "return 1"),
    (
        "release a lock",
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    ),
    (
        "limit a rate",
        "redis.call('set', KEYS[1], 0, 'EX', 100, 'NX') local n = redis.call('incrby', KEYS[1], 1) \
         local ttl = redis.call('pttl', KEYS[1]) return {n, ttl}",
    ),
];

/// Scripts that run until their execution budget is exhausted, as (name, source).
const ENDLESS: [(&str, &str); 12] = [
    ("an empty loop", "while true do end"),
    ("additions", "local n = 0 while true do n = n + 1.5 end"),
    (
        "calls of functions",
        "local function f() end while true do f() end",
    ),
    (
        "library functions",
        "while true do math.abs(1) string.byte('a') end",
    ),
    ("caught errors", "while true do pcall(error) end"),
    ("commands", "while true do redis.call('get', KEYS[1]) end"),
    (
        "small tables",
        "while true do local t = { {}, {}, {}, {} } end",
    ),
    (
        "a growing table",
        "local t = {} for i = 1, 1e9 do t[i] = i end",
    ),
    (
        "strings",
        "local s = ('x'):rep(1e5) local i = 0 while true do i = i + 1 local t = s .. i end",
    ),
    (
        "comparisons of long strings",
        "local a = ('x'):rep(1e7) .. 'a' local b = ('x'):rep(1e7) .. 'b' while true do local c = a < b end",
    ),
    (
        "a full table whose keys change",
        "local t = {} for i = 1, 32768 do t[i + 0.5] = i end local i = 0 \
         while true do i = i + 1 t[i + 0.5] = nil t[-i] = i end",
    ),
    (
        "the first key of a table that was emptied",
        "local t = {} for i = 1, 8192 do t[i] = i end for i = 1, 8191 do t[i] = nil end while true do next(t) end",
    ),
];

/// Runs a script, and returns whether it has succeeded.
fn run(keyspace: &mut Keyspace, text: &str) -> bool {
    let args = ["eval", text, "1", "key", "token"].map(str::as_bytes);
    let mut bytes = Vec::new();
    let spec = find(b"eval").expect("a command");
    keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut bytes));
    !black_box(bytes).starts_with(b"-")
}

fn main() {
    let mut keyspace = Keyspace::latest(1);
    for (name, text) in TYPICAL {
        let begun = Instant::now();
        for _ in 0..RUNS {
            assert!(run(&mut keyspace, text), "{name} fails");
        }
        let each = begun.elapsed() / RUNS;
        let a_second = 1_000_000_000 / each.as_nanos().max(1);
        println!("{name}: {each:?}, {a_second} scripts a second");
    }
    for (name, text) in ENDLESS {
        let begun = Instant::now();
        assert!(!run(&mut keyspace, text), "{name} ends by itself");
        println!("{name}: {:?}", begun.elapsed());
    }
}
