//! Compares the commands and options of Redis 8.2 to 8.8 with a real Redis 8.8, and records some of its replies.
//!
//! The program `server` replays the recordings without a Redis. Each line has an inline request, ` => `, and the reply
//! with spaces for line ends, in which [`ANY`](types::ANY) matches any word. `UPDATE_GOLDENFILES=1` writes them anew.

mod streams;
mod strings;

use std::fmt::Write as _;
use std::{env, fs};

use leasekv_server::redis::keyspace::clock::LATEST_VERSION;
use leasekv_server::redis::{Keyspace, Protocol};
use libtest_mimic::Trial;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use super::answers::{Both, parse_commands};
use super::releases::Release;
use super::server::Redis;
use super::setting::{Connection, PERIOD, Setting, Words, would_block};
use super::{ports, types};

const FAMILIES: [&Family; 2] = [&streams::FAMILY, &strings::FAMILY];

const SEQUENCES: u64 = 10 * PERIOD;
const RECORDED_SEQUENCES: u64 = 12;
const COMMANDS: usize = 80;

/// Commands that are tested together.
struct Family {
    /// The recording is in `NAME.txt`.
    name: &'static str,
    /// Returns a random command.
    command: fn(&mut Xoshiro256PlusPlus) -> Words,
    /// Requests that show all the data that the commands can leave.
    reads: &'static [&'static str],
    /// Replaces the lines of a reply that may differ, such as times, with [`ANY`](types::ANY).
    blank: fn(&Words, &mut [&str]),
    /// The commands whose `COMMAND INFO` is compared.
    described: &'static str,
}

pub(super) fn trials() -> impl Iterator<Item = Trial> {
    type Test = fn(&Family);
    let tests: [(&str, Test); 4] = [
        ("are_answered_alike", Family::compare_keyspaces),
        ("are_answered_alike_at_all_ports", Family::compare_ports),
        ("are_described_alike", Family::compare_command_info),
        ("are_as_recorded", Family::compare_recording),
    ];
    let need = Release::REDIS_8.need();
    let cases = FAMILIES.into_iter().flat_map(move |family| tests.map(|test| (family, test)));
    cases.map(move |(family, (name, test))| {
        need.trial(&format!("{}_of_redis_8_{name}", family.name), move || test(family))
    })
}

impl Family {
    fn random_commands(&self, seed: u64) -> Vec<Words> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        (0..COMMANDS).map(|_| (self.command)(&mut rng)).collect()
    }

    fn comparable(&self, command: &Words, reply: &[u8]) -> String {
        let text = types::text(reply);
        let mut lines = Vec::from_iter(text.lines());
        (self.blank)(command, &mut lines);
        lines.join(" ")
    }

    /// Also covers `ONCE`, snapshots and backups.
    fn compare_keyspaces(&self) {
        let redis = Redis::start_release(Release::REDIS_8);
        let (mut both, reads) = (Both::new(&redis, Protocol::Resp2), parse_commands(self.reads));
        for seed in 0..SEQUENCES {
            let sequence = types::Sequence {
                setting: Setting::of(seed),
                version: LATEST_VERSION,
                commands: &self.random_commands(seed),
                reads: &reads,
                comparable: &|command, reply| self.comparable(command, reply),
            };
            sequence.compare(&redis, &mut both, &mut Xoshiro256PlusPlus::seed_from_u64(seed));
        }
    }

    /// Also covers keyspace notifications.
    fn compare_ports(&self) {
        let commands = |seed| [self.random_commands(SEQUENCES + seed), parse_commands(self.reads)].concat();
        ports::compare_by(Release::REDIS_8, PERIOD, commands, |command, reply| self.comparable(command, reply));
    }

    fn compare_command_info(&self) {
        let redis = Redis::start_release(Release::REDIS_8);
        let mut both = Both::new(&redis, Protocol::Resp3);
        for name in self.described.split(' ') {
            let request = parse_commands(&[&format!("command info {name}")]);
            let replies = [both.ours(&mut Keyspace::latest(0), &request[0]), both.theirs(&request)];
            let [ours, theirs] = replies.map(|reply| types::text(&reply).replace("\r\n", " "));
            assert_eq!(ours, theirs);
        }
    }

    fn compare_recording(&self) {
        let redis = Redis::start_release(Release::REDIS_8);
        let (mut connection, mut recording) = (Connection::open(redis.address(), Setting::of(0)), String::new());
        for setting in (0..RECORDED_SEQUENCES).map(Setting::of) {
            connection.switch(setting);
            writeln!(recording, "RESP{}", setting.version()).expect("it takes anything");
            let commands =
                [parse_commands(&["flushall"]), self.random_commands(setting.seed), parse_commands(self.reads)];
            let commands = Vec::from_iter(commands.into_iter().flatten().filter(|it| !would_block(it)));
            for (command, reply) in commands.iter().zip(connection.exchange(&commands)) {
                let request = Vec::from_iter(command.iter().map(|word| inline(word))).join(" ");
                let reply = self.comparable(command, &reply);
                writeln!(recording, "{request} => {}", reply.trim_end()).expect("it takes anything");
            }
        }
        let path = format!("{}/tests/redis/redis_8/{}.txt", env!("CARGO_MANIFEST_DIR"), self.name);
        match env::var_os("UPDATE_GOLDENFILES") {
            Some(_) => fs::write(&path, recording).expect(&path),
            None => assert!(fs::read_to_string(&path).expect(&path) == recording, "run this with UPDATE_GOLDENFILES=1"),
        }
    }
}

/// A word as an inline request has it.
fn inline(word: &[u8]) -> String {
    let escaped = word.escape_ascii().to_string();
    if escaped.is_empty() || escaped.contains([' ', '\\']) { format!("\"{escaped}\"") } else { escaped }
}
