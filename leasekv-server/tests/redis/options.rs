//! Compares with Redis 7.4 what it adds to older commands: a few options, consumers that empty polls create, and
//! blocking commands in scripts. All else about these commands is compared with Redis 7.0.

use std::io::{BufReader, Read, Write};

use leasekv_server::redis::channels::Topic;
use leasekv_server::redis::transaction::SET_EVENTS;
use leasekv_server::redis::{Keyspace, Protocol, Reply};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::{Both, format_commands, now_ms, parse_commands};
use super::releases::Release;
use super::server::{Redis, encode_request};
use super::setting::{Setting, Way, Words};

const SEQUENCES: u64 = 150;
const COMMANDS: usize = 60;

/// Templates, separated by commas. `a|b` is either word, and the command may end at each `?`.
const TEMPLATES: [&str; 3] = [
    "zadd a|b 1|1.5|-2|inf x|y|z, zrank|zrevrank a|b|s|none x|y|z ? withscore|WITHSCORE|withscores ? x, zrem a x|y, \
     hset h x|y|novalues 1|2, hscan h|h|s|none 0 ? novalues|NOVALUES ? match x|*|novalues ? novalues ? count 5|0|x, \
     hscan h 0 count|match ? 9 ? novalues ? x, hdel h x|y, set s 1",
    "xadd a|b 1-*|2-* f v, xdel a|b 1-0|1-1|2-0|2-1, xtrim a maxlen 0|1, xread count 1|5 streams a|b|s|none +, \
     xread streams a b|none +|0|$ +, xread block 0 streams a|b +|$, set s 1, xgroup create a|b g 0|$ mkstream, \
     xreadgroup group g u|v|w streams a|b >|>|0, xreadgroup group g u|v|w noack block 0 streams a b > >, \
     xclaim a|b g u|v|w 0|500000 1-0|2-0 ? justid|force|x, xautoclaim a|b g u|v|w 0|500000 0|2 ? count 1|0, \
     xgroup delconsumer a|b g u|v|w, xgroup delconsumer a g u|v|w, xack a g 1-0 1-1 2-0",
    "rpush a|b x y, zadd z 1 x 2 y, blpop|brpop a b|z 0|1|x, blmove a|b a|b|z left|right left 0, brpoplpush a b 0, \
     bzpopmin|bzpopmax z|a 0, blmpop 0 1 a left, bzmpop 0 1 z min",
];

/// Lists the consumers without their times.
const CONSUMERS: &str = "local all = {} for _, key in ipairs({'a', 'b'}) do \
    for _, it in ipairs(redis.pcall('xinfo', 'consumers', key, 'g')) do all[#all + 1] = {key, it[2], it[4]} end end return all";
const CALL: &str = "return redis.pcall(unpack(ARGV))";

fn eval(script: &str, arguments: Words) -> Words {
    [vec!["eval".into(), script.into(), "0".into()], arguments].concat()
}

fn command(templates: &str, has_scripts: bool, rng: &mut Xoshiro256PlusPlus) -> Words {
    let would_block = |template: &str| template.starts_with('b') || template.contains(" block ");
    let templates: Vec<&str> = templates.split(", ").filter(|it| has_scripts || !would_block(it)).collect();
    let template = *templates.choose(rng).expect("a form");
    let mut command = Words::new();
    for word in template.split(' ') {
        match word {
            "?" if rng.random_ratio(1, 3) => break,
            "?" => {}
            _ => command.push(word.split('|').collect::<Vec<_>>().choose(rng).expect("a word").as_bytes().into()),
        }
    }
    if would_block(template) || has_scripts && rng.random_ratio(1, 5) { eval(CALL, command) } else { command }
}

pub(super) fn random_commands(templates: usize, has_scripts: bool, seed: u64) -> Vec<Words> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let commands = (0..COMMANDS).map(|number| match number % 10 {
        9 => eval(CONSUMERS, Words::new()),
        _ => command(TEMPLATES[templates], has_scripts, &mut rng),
    });
    commands.collect()
}

/// Compares replies and events.
pub(crate) fn compare(protocol: Protocol) {
    let redis = Redis::start_release(Release::REDIS_7_4);
    let (mut both, mut subscriber) = (Both::new(&redis, protocol), BufReader::new(redis.connect()));
    subscriber.get_mut().write_all(b"PSUBSCRIBE __key*\r\n").expect("it is open");
    subscriber.read_exact(&mut [0; b"*3\r\n$10\r\npsubscribe\r\n$6\r\n__key*\r\n:1\r\n".len()]).expect("a reply");
    both.theirs(&parse_commands(&["config set notify-keyspace-events KEA"]));
    for seed in 0..SEQUENCES {
        // Without a log, a keyspace publishes no events of scripts and transactions.
        let (has_scripts, setting) = (seed % 2 == 0, Setting::of(seed));
        let setting = Setting { protocol, way: if has_scripts { setting.way } else { Way::Plain }, ..setting };
        both.begin(setting);
        let mut commands = random_commands(seed as usize % TEMPLATES.len(), has_scripts, 2 * seed + protocol as u64);
        commands.extend(parse_commands(&["publish __key end"]));
        let mut keyspace = Keyspace::latest(seed);
        keyspace.set_time(now_ms());
        keyspace.channels().subscribe(Topic::Pattern(b"__key*".into()), 1);
        let set = [SET_EVENTS.name.as_bytes(), b"KEA"];
        keyspace.write(&SET_EVENTS, &set, &mut Reply::new(protocol, &mut Vec::new()));
        let replies = both.redis.run(&commands);
        for (number, command) in commands.iter().enumerate() {
            let ours = both.ours(&mut keyspace, command);
            let theirs = &replies[number];
            assert_eq!(text(&ours), text(theirs), "{setting:?}, after\n{}", format_commands(&commands[..=number]));
        }
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for (_, channel, text) in keyspace.channels().take_messages().iter() {
            encode_request(&[&b"pmessage"[..], b"__key*", channel, text], &mut ours);
        }
        while !theirs.ends_with(b"__key\r\n$3\r\nend\r\n") {
            let mut byte = [0];
            subscriber.read_exact(&mut byte).expect("a message");
            theirs.extend(byte);
        }
        if !has_scripts {
            assert_eq!(text(&ours), text(&theirs), "{setting:?}, after\n{}", format_commands(&commands));
        }
    }
    let described = parse_commands(&["command info zrank zrevrank"]);
    assert_eq!(text(&both.ours(&mut Keyspace::latest(0), &described[0])), text(&both.theirs(&described)));
}

fn text(replies: &[u8]) -> String {
    String::from_utf8_lossy(replies).replace("\r\n", " ")
}
