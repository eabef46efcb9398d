//! The parts `uses` and `uses-alone`: locks, a rate limiter, transactions, `SET`, `GET` and BullMQ, beside as many Valkeys
//! as there are members.
//! The part `ports`: some of these at each port, beside an earlier release.

use std::collections::VecDeque;
use std::io::Write;
use std::time::Duration;

use comfy_table::Table;
use redis::FromRedisValue;

use crate::codec::{Answer, Codec};
use crate::load::{Load, Until};
use crate::resp::{Resp, Wait};
use crate::standalone::{Address, Comparison, PORTS, job_rate, take_turns};
use crate::systems::{Kind, System};
use crate::{KEYS, ROUNDS};

pub(crate) const RELEASE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";
const LIMIT: &str =
    "local n=redis.call('incr',KEYS[1]) if n==1 then redis.call('pexpire',KEYS[1],ARGV[1]) end return n";

#[derive(Clone, Copy)]
pub(crate) enum Use {
    Get,
    Set,
    /// Taking a lock and releasing it are two requests.
    Lock,
    Limiter,
    Transaction,
}

/// Sends the requests of a use in place of puts.
struct Client {
    usage: Use,
    /// The hashes of [`RELEASE`] and [`LIMIT`].
    hashes: [String; 2],
    waits_for_replica: bool,
    held_lock: Option<Vec<u8>>,
    /// The number of lines in each awaited answer.
    awaited: VecDeque<usize>,
}

pub(crate) fn encode(words: &[&[u8]], to: &mut Vec<u8>) {
    write!(to, "*{}\r\n", words.len()).expect("memory");
    for word in words {
        write!(to, "${}\r\n", word.len()).expect("memory");
        to.extend_from_slice(word);
        to.extend_from_slice(b"\r\n");
    }
}

impl Codec for Client {
    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        let [release, limit] = self.hashes.each_ref().map(String::as_bytes);
        match (self.usage, self.held_lock.take()) {
            (Use::Get, _) => encode(&[b"GET", key], to),
            (Use::Set, _) => Resp.put(key, to),
            (Use::Lock, Some(lock)) => encode(&[b"EVALSHA", release, b"1", &lock, b"owner"], to),
            (Use::Lock, None) => {
                let lock = self.held_lock.insert([b"lock:", key].concat());
                encode(&[b"SET", lock, b"owner", b"NX", b"PX", b"30000"], to);
            }
            (Use::Limiter, _) => encode(&[b"EVALSHA", limit, b"1", key, b"60000"], to),
            (Use::Transaction, _) => {
                let requests: [&[&[u8]]; 4] = [&[b"MULTI"], &[b"INCR", key], &[b"EXPIRE", key, b"60"], &[b"EXEC"]];
                requests.into_iter().for_each(|words| encode(words, to));
            }
        }
        self.awaited.push_back(if matches!(self.usage, Use::Transaction) { 6 } else { 1 });
    }

    fn end_batch(&mut self, to: &mut Vec<u8>) {
        if let Some(lines) = self.awaited.back_mut().filter(|_| self.waits_for_replica) {
            encode(&[b"WAIT", b"1", b"0"], to);
            *lines += 1;
        }
    }

    fn parse_answer(&mut self, input: &[u8]) -> (usize, Option<Answer>) {
        let (used, answer) = Resp::parse_lines(*self.awaited.front().unwrap_or(&1), input);
        self.awaited.pop_front_if(|_| answer.is_some());
        (used, answer)
    }
}

/// Sends one command to the leader.
pub(crate) fn query<T: FromRedisValue>(system: &System, words: &[&str]) -> T {
    let mut leader = redis::Client::open(format!("redis://{}", system.leader_address())).expect("a URL");
    redis::cmd(words[0]).arg(&words[1..]).query(&mut leader).expect("a reply")
}

/// The requests per second, and the processor time for one in microseconds.
pub(crate) fn run(system: &mut System, usage: Use, load: &Load, address: Address) -> [f64; 2] {
    let hashes: [String; 2] = [RELEASE, LIMIT].map(|script| query(system, &["SCRIPT", "LOAD", script]));
    let waits_for_replica = matches!(system.kind, Kind::ValkeyReplicated(_)) && !matches!(usage, Use::Get);
    let measured = system.load_with(load, address, || {
        Box::new(Client { usage, hashes: hashes.clone(), waits_for_replica, held_lock: None, awaited: VecDeque::new() })
    });
    [measured.per_second, measured.cpu_us]
}

fn compare(kind: Kind, peer: Kind, pipeline: u64, duration: Duration) -> Table {
    let mut results = Comparison::new(Some(peer));
    let systems = &mut results.start(kind, 0);
    let mut add = |what: &str, [rates, times]: [_; 2]| {
        results.add(what, &rates, "");
        results.add("  processor time of all servers for one, µs", &times, "");
    };
    // All have the same keys. `SET` comes after the counters, and leaves the values for `GET`.
    for (what, usage, pipeline) in [
        ("locks", Use::Lock, pipeline),
        ("rate limiter", Use::Limiter, pipeline),
        ("MULTI INCR EXPIRE EXEC", Use::Transaction, pipeline),
        ("SET", Use::Set, pipeline),
        ("GET", Use::Get, 16),
    ] {
        let load = Load { connections: 64, pipeline, keys: KEYS, until: Until::Elapsed(duration) };
        let figures = take_turns(systems, ROUNDS, |_, system| run(system, usage, &load, System::leader_address));
        add(&format!("{what}, pipelines of {pipeline}: requests/s"), figures);
    }
    let figures = take_turns(systems, ROUNDS, |_, system| job_rate(system, duration));
    add("BullMQ jobs/s, which wait for no replica of Valkey", figures);
    results.table
}

pub(crate) fn replicated(duration: Duration) -> Table {
    compare(Kind::Leasekv, Kind::ValkeyReplicated(Wait::Receipt), 1, duration)
}

pub(crate) fn alone(duration: Duration) -> Table {
    compare(Kind::LeasekvAlone, Kind::ValkeySynced, 16, duration)
}

pub(crate) fn at_each_port(duration: Duration) -> Table {
    let mut results = Comparison::new(None);
    for (what, usage, keys) in [("GET", Use::Get, KEYS), ("SET", Use::Set, KEYS), ("limiter's script", Use::Limiter, 0)]
    {
        let systems = &mut results.start(Kind::Leasekv, keys);
        for (port, address) in PORTS {
            for pipeline in [1, 16] {
                let load = Load { connections: 64, pipeline, keys: KEYS, until: Until::Elapsed(duration) };
                let [rates, times] = take_turns(systems, ROUNDS, |_, system| run(system, usage, &load, address));
                results.add(&format!("{what} at {port}, pipelines of {pipeline}: requests/s"), &rates, "");
                results.add("  processor time of all servers for one, µs", &times, "");
            }
        }
    }
    results.table
}
