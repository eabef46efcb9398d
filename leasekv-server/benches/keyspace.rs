//! Benchmarks the Redis commands without a server: `cargo bench --bench keyspace [-- KEYS]`.
//!
//! KEYS is the number of keys (default 1,000,000). Keys have 16 bytes, as in redis-benchmark, and values have 256. The
//! benchmark sets every key twice, and reads it once. Then it takes a snapshot, sets every key again, and builds
//! another keyspace from the snapshot. Last, as many keys expire at once, and then as many fields of one hash.

use std::hint::black_box;
use std::time::{Duration, Instant};

use leasekv_server::redis::{Args, Keyspace, Limits, Parser, Protocol, Reply, find, look_up, pack, unpack};

/// The number of requests that are parsed and run together, as if one read from a socket had returned them.
const BATCH_SIZE: u64 = 256;
/// The number of keys that are prefetched into the CPU cache together, before their commands run.
const PREFETCH_KEYS: usize = 16;
/// The size of the chunks in which the snapshot is encoded and loaded, in bytes.
const PART_BYTES: usize = 1 << 20;

/// Returns the key with the given number. The number is multiplied by the prime `stride` to scramble the key order.
fn key(number: u64, keys: u64, stride: u64) -> String {
    format!("key:{:012}", number * stride % keys)
}
const STRIDES: [u64; 4] = [7_368_787, 5_915_587, 9_576_890_767, 3_267_000_013];

/// Encodes up to [`BATCH_SIZE`] requests, one per key, starting at key number `first`. The requests are `SET`s if
/// `value` is given, and `GET`s otherwise.
fn requests(first: u64, keys: u64, stride: u64, value: Option<&str>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in first..(first + BATCH_SIZE).min(keys) {
        let key = key(number, keys, stride);
        let request = match value {
            Some(value) => format!("*3\r\n$3\r\nSET\r\n$16\r\n{key}\r\n$256\r\n{value}\r\n"),
            None => format!("*2\r\n$3\r\nGET\r\n$16\r\n{key}\r\n"),
        };
        bytes.extend_from_slice(request.as_bytes());
    }
    bytes
}

fn measure_sets(keyspace: &mut Keyspace, keys: u64, stride: u64, value: &str) {
    let (mut parser, mut log, mut answers) = (Parser::new(), Vec::new(), Vec::new());
    let (mut reading, mut writing) = (Duration::ZERO, Duration::ZERO);
    for first in (0..keys).step_by(BATCH_SIZE as usize) {
        let input = requests(first, keys, stride, Some(value));
        log.clear();
        answers.clear();
        let begun = Instant::now();
        let mut at = 0;
        while let Some(args) = parser.next(&input, &mut at, &Limits::default()).expect("requests") {
            black_box(look_up(&args).expect("a command"));
            pack(&args, &mut log);
        }
        reading += begun.elapsed();
        let begun = Instant::now();
        let mut rest = &log[..];
        while !rest.is_empty() {
            let mut batch: Vec<Args> = Vec::with_capacity(PREFETCH_KEYS);
            while batch.len() < PREFETCH_KEYS && !rest.is_empty() {
                let (args, after) = unpack(rest).expect("a request");
                batch.push(args);
                rest = after;
            }
            keyspace.prefetch(0, batch.iter().map(|args| args[1]));
            for args in batch {
                let spec = find(args[0]).expect("a command");
                keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut answers));
            }
        }
        writing += begun.elapsed();
    }
    let each = |time: Duration| time.as_nanos() as u64 / keys;
    println!("SET: {} ns to read and pack, {} ns to unpack and run", each(reading), each(writing));
}

fn measure_gets(keyspace: &Keyspace, keys: u64) {
    let (mut parser, mut answers, mut reading) = (Parser::new(), Vec::new(), Duration::ZERO);
    for first in (0..keys).step_by(BATCH_SIZE as usize) {
        let input = requests(first, keys, STRIDES[3], None);
        answers.clear();
        let begun = Instant::now();
        let mut at = 0;
        while let Some(args) = parser.next(&input, &mut at, &Limits::default()).expect("requests") {
            let spec = look_up(&args).expect("a command");
            assert!(!keyspace.read_needs_entry(spec, &args, 0));
            keyspace.read(spec, &args, 0, &mut Reply::new(Protocol::Resp2, &mut answers));
        }
        reading += begun.elapsed();
    }
    println!("GET: {} ns in all", reading.as_nanos() as u64 / keys);
}

/// Runs the request that `line` returns for each number. Then lets all expire, and times the entries that remove them.
fn measure_expiry(what: &str, count: u64, line: impl Fn(u64) -> String) {
    let mut keyspace = Keyspace::latest(1);
    // A hash whose fields have all expired would go in one step.
    for line in (0..count).map(line).chain(["hset hash kept x".to_owned()]) {
        let args: Args = line.split(' ').map(str::as_bytes).collect();
        keyspace.write(look_up(&args).expect("a command"), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
    }
    let mut times = Vec::new();
    while let Some(expiry_ms) = keyspace.next_expiry_ms() {
        let begun = Instant::now();
        keyspace.set_time(expiry_ms);
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let (all, median, longest) = (times.iter().sum::<Duration>(), times[times.len() / 2], times[times.len() - 1]);
    println!("expired {what}: removed in {all:?} by {} entries, median {median:?}, longest {longest:?}", times.len());
}

/// The resident memory of this process in bytes; 0 if the system does not report it.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

fn main() {
    let keys = std::env::args().find_map(|argument| argument.parse().ok());
    let keys: u64 = keys.unwrap_or(1_000_000);
    let before = resident_bytes();
    let mut keyspace = Keyspace::new(1);
    println!("{keys} new keys");
    measure_sets(&mut keyspace, keys, STRIDES[0], &"x".repeat(256));
    let counted = keyspace.bytes() as u64 / keys;
    println!("memory: {} bytes a key, by its own count {counted}", (resident_bytes() - before) / keys);
    println!("the same keys again");
    measure_sets(&mut keyspace, keys, STRIDES[1], &"y".repeat(256));
    measure_gets(&keyspace, keys);

    let begun = Instant::now();
    let mut frozen = keyspace.freeze();
    println!("frozen in {:?}; then the same keys again", begun.elapsed());
    measure_sets(&mut keyspace, keys, STRIDES[2], &"z".repeat(256));
    let (mut copy, mut next) = (Keyspace::new(0), 0);
    let (mut writing, mut taking) = (Duration::ZERO, Duration::ZERO);
    while next < frozen.end_number() {
        let begun = Instant::now();
        let (part, end) = frozen.encode_chunk(next, PART_BYTES);
        writing += begun.elapsed();
        let begun = Instant::now();
        copy.load_chunk(&part).expect("items");
        taking += begun.elapsed();
        next = end;
    }
    assert_eq!(copy.len(), keyspace.len());
    println!("a snapshot's parts: written in {writing:?}, taken in in {taking:?}");
    let (all, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        let begun = Instant::now();
        let is_any_left = frozen.free_some();
        longest = longest.max(begun.elapsed());
        if !is_any_left {
            break;
        }
    }
    println!("let go of it in {:?}, in steps of {longest:?} at most", all.elapsed());
    measure_expiry("keys", keys, |number| format!("set key:{number:012} x px 1"));
    measure_expiry("fields", keys, |number| format!("hsetex hash px 1 fields 1 key:{number:012} x"));
}
