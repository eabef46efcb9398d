//! The part `no-ops`: writes that change nothing, at the standalone ports of three members. It compares them with reads,
//! and shows what answering them without the log costs contended locks and other writes.
//!
//! In all measurements, 1,000 other keys expire each second.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::codec::{Answer, Codec};
use crate::load::{Load, Until, WARM_UP};
use crate::resp::Resp;
use crate::standalone::{Address, Comparison, Figures, at_follower, at_leader, job_rate, take_turns};
use crate::systems::{Kind, System};
use crate::uses::{self, RELEASE, Use, encode, query};
use crate::{KEYS, ROUNDS, syncs};

const MEMBERS: [(&str, Address); 2] = [("the leader", at_leader), ("a follower", at_follower)];
const SLOW_SYNC: Duration = Duration::from_millis(2);
const CONTENDERS: usize = 50;
const MAX_BACKOFF: Duration = Duration::from_millis(10);
/// An attempt at the hot lock is this large, so that its logged copies account for nearly all growth of the log.
const OWNER_BYTES: usize = 1_000;

const EXPIRE_KEYS: &str = "for ms = 1, ARGV[1] do redis.call('set', 'expiring:' .. ms, '', 'px', ms) end";
const READ: &str = "return redis.call('get', KEYS[1])";
/// A limiter like the moving window of `limits`. Its arguments are the time, the limit and the window's length.
const WINDOW: &str = "local oldest = redis.call('lindex', KEYS[1], ARGV[2] - 1)
    if oldest and tonumber(oldest) >= ARGV[1] - ARGV[3] then return false end
    redis.call('lpush', KEYS[1], ARGV[1]) redis.call('ltrim', KEYS[1], 0, ARGV[2] - 1) redis.call('expire', KEYS[1], ARGV[3])
    return true";

/// Encodes a request whose words are separated by spaces.
fn request(line: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), &mut bytes);
    bytes
}

/// Sends the same request in place of each put.
struct Repeated(Vec<u8>);

impl Codec for Repeated {
    fn put(&mut self, _: &[u8], to: &mut Vec<u8>) {
        to.extend_from_slice(&self.0);
    }

    fn parse_answer(&mut self, input: &[u8]) -> (usize, Option<Answer>) {
        Resp.parse_answer(input)
    }
}

/// Connects, and returns a function that sends a request and returns its reply, which must be a single line.
fn connect(address: SocketAddr) -> impl FnMut(&[u8]) -> String {
    let mut socket = BufReader::new(TcpStream::connect(address).expect("a connection"));
    move |request| {
        let mut reply = String::new();
        socket.get_mut().write_all(request).and_then(|()| socket.read_line(&mut reply)).expect("a reply");
        assert!(reply.starts_with(['+', ':', '$']), "the reply is {reply:?}");
        reply
    }
}

/// Makes one key expire in each millisecond of a measurement that begins now.
fn expire_keys(system: &System, duration: Duration) {
    query(system, &["EVAL", EXPIRE_KEYS, "0", &(duration + 2 * WARM_UP).as_millis().to_string()])
}

/// The requests per second.
fn rate(system: &mut System, line: &str, connections: usize, address: Address, duration: Duration) -> f64 {
    expire_keys(system, duration);
    let load = Load { connections, pipeline: 1, keys: 1, until: Until::Elapsed(duration) };
    system.load_with(&load, address, || Box::new(Repeated(request(line)))).per_second
}

/// Adds the rate of each write that changes nothing, divided by that of a read in the same round.
fn beside_reads(results: &mut Comparison, mut system: System, what: &str, connections: usize, duration: Duration) {
    let [read, window]: [String; 2] = [READ, WINDOW].map(|script| query(&system, &["SCRIPT", "LOAD", script]));
    let [read, window] = [format!("{read} 1 held"), format!("{window} 1 window 1000 1 3600")];
    for line in ["SET held owner EX 3600", &format!("EVALSHA {window}")] {
        connect(at_leader(&system))(&request(line));
    }
    // Each write is next to its read.
    let lines = [
        "SET held other NX PX 30000".to_owned(),
        "GET held".to_owned(),
        "RPOP empty".to_owned(),
        format!("EVALSHA {read}"),
        format!("EVALSHA_RO {read}"),
        format!("EVALSHA {window}"),
        format!("EVALSHA_RO {window}"),
    ];
    for (member, address) in MEMBERS {
        let all = take_turns(std::slice::from_mut(&mut system), ROUNDS, |_, system| {
            let [lock, get, pop, read, read_only, window, window_only] =
                lines.each_ref().map(|line| rate(system, line, connections, address, duration));
            [get, lock / get, pop / get, read / read_only, window / window_only]
        });
        let names = [
            &format!("{what} at {member}: GET/s"),
            "  SET NX on a held lock ÷ GET",
            "  RPOP on an empty list ÷ GET",
            "  a script that reads ÷ EVALSHA_RO",
            "  a moving window that denies ÷ EVALSHA_RO",
        ];
        names.iter().zip(&all).for_each(|(name, figures)| results.add(name, figures, ""));
    }
}

/// The percentage of logged attempts at a lock that is renewed each second at the same member. It is estimated from the
/// growth of the log, which includes the entries' headers and the expiring keys, so it is a little too high.
fn logged_share(system: &mut System, address: Address) -> [f64; 1] {
    const SECONDS: u32 = 2;
    let log_bytes = |system: &System| system.info("aof_current_size") + system.info("history_bytes");
    let (mut holder, duration) = (connect(address(system)), Duration::from_secs(SECONDS.into()));
    holder(&request("SET hot owner PX 30000"));
    let (attempt, before) = (format!("SET hot {} NX PX 30000", "o".repeat(OWNER_BYTES)), log_bytes(system));
    let per_second = thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..SECONDS {
                thread::sleep(Duration::from_secs(1));
                holder(&request("PEXPIRE hot 30000"));
            }
        });
        rate(system, &attempt, 64, address, duration)
    });
    let attempted_bytes = per_second * (duration + WARM_UP).as_secs_f64() * OWNER_BYTES as f64;
    [100.0 * (log_bytes(system) as f64 - before as f64) / attempted_bytes]
}

/// Clients at all members take one lock and release it at once. Before their next attempt, they sleep for a random
/// time of up to `backoff`. Returns the wins per second: all, those at the leader, and those at each follower.
fn hand_overs(system: &System, backoff: Duration, duration: Duration) -> [f64; 4] {
    let hash: String = query(system, &["SCRIPT", "LOAD", RELEASE]);
    let leader = system.leader();
    let clients = Vec::from_iter((0..CONTENDERS).map(|it| connect(system.standalone_addresses()[(leader + it) % 3])));
    expire_keys(system, duration);
    let counted_from = Instant::now() + WARM_UP;
    let wins: Vec<u32> = thread::scope(|scope| {
        let threads = Vec::from_iter(clients.into_iter().enumerate().map(|(owner, mut client)| {
            let take = request(&format!("SET contended {owner} NX PX 30000"));
            let release = request(&format!("EVALSHA {hash} 1 contended {owner}"));
            scope.spawn(move || {
                let (mut rng, mut wins) = (Xoshiro256PlusPlus::seed_from_u64(owner as u64), 0);
                while counted_from.elapsed() < duration {
                    if client(&take) == "+OK\r\n" {
                        wins += u32::from(Instant::now() >= counted_from);
                        assert_eq!(client(&release), ":1\r\n", "the lock has another owner");
                    }
                    thread::sleep(backoff.mul_f64(rng.random()));
                }
                wins
            })
        }));
        threads.into_iter().map(|thread| thread.join().expect("it works")).collect()
    });
    let [leader, one, other] =
        [0, 1, 2].map(|member| f64::from(wins.iter().skip(member).step_by(3).sum::<u32>()) / duration.as_secs_f64());
    [leader + one + other, leader, one, other]
}

pub(crate) fn measure(duration: Duration) -> Table {
    let mut results = Comparison::new(None);
    let (kind, program) = (Kind::Leasekv, Kind::Leasekv.program());
    beside_reads(&mut results, System::start_with_standalone_ports(kind, program), "64 connections", 64, duration);
    let what = format!("one connection with syncs of {SLOW_SYNC:?}");
    beside_reads(&mut results, syncs::start(kind, program, SLOW_SYNC), &what, 1, duration);

    for (member, address) in MEMBERS {
        // With new servers, no snapshot adds to the size of the files.
        let [shares] = take_turns(&mut results.start(kind, 0), 1, |_, system| logged_share(system, address));
        results.add(&format!("logged attempts at a hot lock at {member}, %"), &shares, "");
    }

    let systems = &mut results.start(kind, 0);
    for (what, backoff) in [("with", MAX_BACKOFF), ("without", Duration::ZERO)] {
        let [all, members @ ..] = take_turns(systems, ROUNDS, |_, system| hand_overs(system, backoff, duration));
        results.add(&format!("hand-overs/s of one lock among {CONTENDERS} clients, {what} backoff"), &all, "");
        // One member can win a whole round, so these are shares of all rounds together.
        for (member, wins) in ["the leader", "one follower", "the other"].into_iter().zip(members) {
            let totals = wins.0.iter().zip(&all.0).map(|(own, all)| [own, all].map(|it| it.iter().sum::<f64>()));
            let shares = Figures(totals.map(|[own, all]| vec![100.0 * own / all]).collect());
            results.add(&format!("  won at {member}, %"), &shares, "");
        }
    }

    let load = Load { connections: 64, pipeline: 1, keys: KEYS, until: Until::Elapsed(duration) };
    // `SET` comes after the limiter, because it overwrites its counters.
    for (what, usage) in [("a limiter that allows", Use::Limiter), ("uncontended locks", Use::Lock), ("SET", Use::Set)]
    {
        for (member, address) in MEMBERS {
            let [rates, times] = take_turns(systems, ROUNDS, |_, system| {
                expire_keys(system, duration);
                uses::run(system, usage, &load, address)
            });
            results.add(&format!("{what} at {member}: requests/s"), &rates, "");
            results.add("  processor time of all servers for one, µs", &times, "");
        }
    }
    let [rates, times] = take_turns(systems, ROUNDS, |_, system| {
        // Node.js needs time to start.
        expire_keys(system, 2 * duration + Duration::from_secs(1));
        job_rate(system, 2 * duration)
    });
    results.add("BullMQ jobs/s", &rates, "");
    results.add("  processor time of all servers for one, µs", &times, "");
    results.table
}
