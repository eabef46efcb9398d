//! A property: restoring a backup gives the same keys, whatever the offsets between the log's clock and Unix time.

use leasekv_server::redis::{Keyspace, Kind, Limits, Parser, Protocol, Reply, look_up};
use leasekv_server::server::backup::requests::Export;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::cluster::wait_until;
use crate::random_commands::{Scale, random_command};

const UNIX_MS: u64 = 1_900_000_000_000;
const SCALE: Scale = Scale { keys: 4, members: 60 };
/// Short enough to split many values.
const MAX_REQUEST_BYTES: usize = 4_000;

/// An empty keyspace whose clock shows `log_ms` at [`UNIX_MS`].
fn keyspace_at(log_ms: u64) -> Keyspace {
    let mut keyspace = Keyspace::latest(7);
    let mut clock = keyspace.clock();
    clock.advance_to(log_ms);
    clock.set_unix_time(UNIX_MS);
    keyspace.set_clock(clock);
    keyspace
}

fn run(keyspace: &mut Keyspace, args: &[&[u8]]) -> String {
    let (spec, mut bytes) = (look_up(args).expect("a command"), Vec::new());
    let reply = &mut Reply::new(Protocol::Resp2, &mut bytes);
    match spec.kind == Kind::Write {
        true => keyspace.write(spec, args, reply),
        false => keyspace.read(spec, args, keyspace.time_ms(), reply),
    }
    String::from_utf8(bytes).expect("text")
}

fn ask(keyspace: &mut Keyspace, line: &str) -> String {
    run(keyspace, &Vec::from_iter(line.split(' ').map(str::as_bytes)))
}

/// The strings in a reply, in sorted order.
fn sorted(reply: &str) -> Vec<String> {
    let mut words = Vec::from_iter(reply.lines().filter(|it| !it.starts_with(['*', '$'])).map(str::to_owned));
    words.sort();
    words
}

/// All that clients can read: each request with its reply.
fn contents(keyspace: &mut Keyspace) -> Vec<(String, String)> {
    let mut lines = Vec::new();
    for key in sorted(&ask(keyspace, "KEYS *")) {
        lines.extend(["TYPE", "PEXPIRETIME"].map(|command| format!("{command} {key}")));
        match ask(keyspace, &format!("TYPE {key}")).trim() {
            "+string" => lines.push(format!("GET {key}")),
            "+list" => lines.push(format!("LRANGE {key} 0 -1")),
            "+zset" => lines.push(format!("ZRANGE {key} 0 -1 WITHSCORES")),
            "+set" => lines.push(format!("SORT_RO {key} ALPHA")),
            "+hash" => {
                for field in sorted(&ask(keyspace, &format!("HKEYS {key}"))) {
                    lines.extend([format!("HGET {key} {field}"), format!("HPEXPIRETIME {key} FIELDS 1 {field}")]);
                }
            }
            _ => lines.extend([
                format!("XRANGE {key} - +"),
                format!("XINFO GROUPS {key}"),
                format!("XPENDING {key} g - + 1000"),
            ]),
        }
    }
    lines.into_iter().map(|line| (line.clone(), ask(keyspace, &line))).collect()
}

#[test]
fn a_restored_backup_has_the_same_keys_and_deadlines() {
    let mut field_ttls = 0;
    for seed in 0..30 {
        // The log's clock is behind Unix time in one keyspace, and ahead of it in the other.
        let mut log_ms = [UNIX_MS - 3_600_000, UNIX_MS + 7_200_000];
        log_ms.rotate_left(seed as usize % 2);
        let [mut original, mut restored] = log_ms.map(keyspace_at);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        for _ in 0..600 {
            ask(&mut original, &random_command(&mut random, SCALE, UNIX_MS + 1..UNIX_MS + 86_400_000));
        }
        let mut backup = Vec::new();
        let export = wait_until("other exports have ended", || Export::begin(&original, MAX_REQUEST_BYTES));
        export.write(&mut backup).expect("memory takes anything");

        let (mut parser, mut at) = (Parser::new(), 0);
        let limits = Limits { is_authenticated: true, ..Limits::default() };
        while let Some(args) = parser.next(&backup, &mut at, &limits).expect("a request") {
            field_ttls += usize::from(args[0] == b"HPEXPIREAT");
            let reply = run(&mut restored, &args);
            assert!(!reply.starts_with('-'), "seed {seed}: {reply}");
        }
        let (expected, found) = (contents(&mut original), contents(&mut restored));
        assert_eq!(expected.iter().zip(&found).find(|(a, b)| a != b), None, "seed {seed}");
        assert_eq!(expected.len(), found.len(), "seed {seed}");
    }
    assert!(field_ttls > 30, "{field_ttls}");
}
