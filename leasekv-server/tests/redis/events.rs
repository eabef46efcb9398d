//! Compares the keyspace notifications of random commands with those of a real Redis.

use std::io::{BufReader, Read, Write};

use leasekv_server::redis::channels::Topic;
use leasekv_server::redis::transaction::SET_EVENTS;
use leasekv_server::redis::{Keyspace, Protocol, Reply};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use super::answers::{self, Both, format_commands, now_ms, parse_commands};
use super::server::{Redis, encode_request};
use super::setting::{Setting, Way, Words};
use super::types;

const SEQUENCES: u64 = 1_000;
const COMMANDS: usize = 60;
const PATTERN: &[u8] = b"__key*";
const LETTERS: [&str; 5] = ["KEAn", "KEAn", "Eg$lsn", "Khzt", "A"];

pub(super) fn random_commands(seed: u64) -> Vec<Words> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let templates = types::TEMPLATES.get(seed as usize % (types::TEMPLATES.len() + 1));
    let commands = std::iter::repeat_with(|| match templates {
        Some(templates) => types::command(templates, &mut rng),
        None => answers::command(&mut rng),
    });
    // Redis removes a key that is set with a time in the past at some later moment.
    let is_past = |pair: &[Vec<u8>]| pair[0].to_ascii_lowercase().ends_with(b"xat") && pair[1].len() < 10;
    commands.filter(|command| !command.windows(2).any(is_past)).take(COMMANDS).collect()
}

pub(crate) fn compare() {
    compare_commands(&Redis::start(), SEQUENCES, random_commands);
}

/// `random_commands` returns the sequence for a seed.
pub(crate) fn compare_commands(redis: &Redis, sequences: u64, random_commands: impl Fn(u64) -> Vec<Words>) {
    let (mut both, mut subscriber) = (Both::new(redis, Protocol::Resp2), BufReader::new(redis.connect()));
    subscriber.get_mut().write_all(b"PSUBSCRIBE __key*\r\n").expect("it is open");
    subscriber.read_exact(&mut [0; b"*3\r\n$10\r\npsubscribe\r\n$6\r\n__key*\r\n:1\r\n".len()]).expect("a reply");
    // This follows each command, so that a missing event shows at once.
    let end = parse_commands(&["publish __key end"]).remove(0);
    for seed in 0..sequences {
        let (commands, letters) = (random_commands(seed), LETTERS[(seed / 11) as usize % LETTERS.len()]);
        // From log version 6 on, empty polls create their consumers. `options` compares those events with Redis 7.4.
        let has_groups = commands.iter().flatten().any(|word| word == b"xgroup");
        let mut keyspace = if has_groups { answers::before_7_4(seed) } else { Keyspace::latest(seed) };
        keyspace.set_time(now_ms());
        keyspace.channels().subscribe(Topic::Pattern(PATTERN.into()), 1);
        let set = [SET_EVENTS.name.as_bytes(), letters.as_bytes()];
        keyspace.write(&SET_EVENTS, &set, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        // Without a log, a keyspace publishes no events of scripts and transactions. `ports` compares those.
        let setting = Setting { way: Way::Plain, ..Setting::of(seed) };
        both.begin(setting);
        both.theirs(&parse_commands(&[&format!("config set notify-keyspace-events {letters}")]));
        both.theirs(&commands.iter().flat_map(|it| [it.clone(), end.clone()]).collect::<Vec<_>>());
        for (number, command) in commands.iter().enumerate() {
            both.ours(&mut keyspace, command);
            both.ours(&mut keyspace, &end);
            let mut ours = Vec::new();
            for (_, channel, text) in keyspace.channels().take_messages().iter() {
                encode_request(&[b"pmessage", PATTERN, channel, text], &mut ours);
            }
            let mut theirs = Vec::new();
            while !theirs.ends_with(b"__key\r\n$3\r\nend\r\n") {
                let mut byte = [0];
                subscriber.read_exact(&mut byte).expect("a message");
                theirs.extend(byte);
            }
            let [ours, theirs] = [&ours, &theirs].map(|bytes| String::from_utf8_lossy(bytes).replace("\r\n", " "));
            assert_eq!(ours, theirs, "{setting:?}, with {letters}, after\n{}", format_commands(&commands[..=number]));
        }
    }
}
