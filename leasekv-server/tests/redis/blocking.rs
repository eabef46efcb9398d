//! Blocks clients at this project's server and at a real Redis, sends both the same random pipeline, and compares all
//! replies and keys.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use leasekv_server::redis::Protocol;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::parse_commands;
use super::replies::{self, show};
use super::server::Redis;
use super::setting::{Connection, Port, Setting, Way};
use crate::client::{Client, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};

/// `L`, `Z` and `S` stand for a random list, sorted set and stream, and `V` for a number that grows.
const BLOCKING: &[&str] = &[
    "BLPOP L 0",
    "BRPOP L 0",
    "BLPOP a b 0",
    "BLMOVE L L LEFT RIGHT 0",
    "BRPOPLPUSH a b 0",
    "BLMPOP 0 2 b a LEFT COUNT 2",
    "BZPOPMIN Z 0",
    "BZPOPMAX y z 0",
    "BZMPOP 0 1 Z MAX COUNT 2",
    "XREAD BLOCK 0 STREAMS S $",
    "XREADGROUP GROUP g V BLOCK 0 STREAMS S >",
    "XREADGROUP GROUP g V COUNT 1 BLOCK 0 STREAMS S >",
];
const COMMANDS: &[&str] = &[
    "LPUSH L V",
    "RPUSH L V",
    "RPUSH L V V",
    "LPOP L",
    "LLEN L",
    "LMOVE L L RIGHT LEFT",
    "DEL L",
    "RENAME L L",
    "PEXPIRE L 0",
    "ZADD Z V V",
    "ZADD Z V V V V",
    "ZPOPMIN Z",
    "ZCARD Z",
    "ZUNIONSTORE Z 2 y z",
    "DEL Z",
    "XADD S V f v",
    "XADD S V f v",
    "XADD S MAXLEN 1 V f v",
    "XTRIM S MAXLEN 0",
    "XPENDING S g",
    "DEL S",
    "XGROUP DESTROY S g",
    "INCR n",
];
/// No pipeline uses this database, so nothing may serve a client there.
const OTHER_DATABASE: usize = 7;
const GROUPS: &[&str] = &["XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE t g 0 MKSTREAM"];
const CONTENTS: &[&str] = &[
    "LRANGE a 0 -1",
    "LRANGE b 0 -1",
    "ZRANGE y 0 -1",
    "ZRANGE z 0 -1",
    "XRANGE s - +",
    "XRANGE t - +",
    "XPENDING s g",
    "XPENDING t g",
    "GET n",
];
/// Runs each of its arguments as a command, and tells which of them have failed.
const SCRIPT: &str = "local replies = {} for i, line in ipairs(ARGV) do local words = {} \
    for word in line:gmatch('%S+') do words[#words + 1] = word end \
    local reply = redis.pcall(unpack(words)) \
    replies[i] = type(reply) == 'table' and reply.err and 'failed' or reply end return replies";

#[derive(Debug)]
struct Round {
    /// The setting of the client that sends the pipeline.
    setting: Setting,
    blocking: Vec<(String, Setting)>,
    /// The requests, in the pieces in which they are sent.
    pipeline: Vec<Vec<Vec<String>>>,
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Redis 7.0 gives a reader such a reply if one transaction adds an entry and trims it. Later releases let it wait on.
fn has_no_entries(reply: &str) -> bool {
    let streams = [r"*1\r\n*2\r\n", r"%1\r\n"].iter().find_map(|head| reply.strip_prefix(head));
    streams.is_some_and(|it| [r"$1\r\ns\r\n*0\r\n", r"$1\r\nt\r\n*0\r\n"].contains(&it))
}

/// The piece of a pipeline that runs `lines`. A plain one runs only the first.
fn piece(way: Way, lines: Vec<String>) -> Vec<Vec<String>> {
    match way {
        Way::Plain => vec![words(&lines[0])],
        Way::Transaction => {
            [vec![words("MULTI")], lines.iter().map(|it| words(it)).collect(), vec![words("EXEC")]].concat()
        }
        Way::Script => vec![[vec!["EVAL".to_owned(), SCRIPT.to_owned(), "0".to_owned()], lines].concat()],
    }
}

impl Round {
    fn new(setting: Setting) -> Round {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(setting.seed);
        let mut last = 0;
        let mut line = |all: &[&str], rng: &mut Xoshiro256PlusPlus| {
            let filled = words(all.choose(rng).expect("there are some")).into_iter().map(|word| match &*word {
                "L" => ["a", "b"][rng.random_range(0..2)].to_owned(),
                "Z" => ["y", "z"][rng.random_range(0..2)].to_owned(),
                "S" => ["s", "s", "t"][rng.random_range(0..3)].to_owned(),
                "V" => {
                    last += 1;
                    last.to_string()
                }
                _ => word,
            });
            Vec::from_iter(filled).join(" ")
        };
        let blocking = Vec::from_iter((0..rng.random_range(1..=4)).map(|_| line(BLOCKING, rng)));
        let pipeline = Vec::from_iter((0..rng.random_range(2..=7)).map(|_| {
            let lines = Vec::from_iter((0..rng.random_range(2..=3)).map(|_| line(COMMANDS, rng)));
            match rng.random_range(0..6) {
                0 => piece(Way::Transaction, lines),
                1 => piece(Way::Script, lines),
                _ => piece(Way::Plain, lines),
            }
        }));
        let blocking = blocking.into_iter().map(|line| {
            let protocol = [Protocol::Resp2, Protocol::Resp3][rng.random_range(0..2)];
            let port = [Port::Cluster, Port::Standalone][rng.random_range(0..2)];
            let database = if rng.random_ratio(1, 10) { OTHER_DATABASE } else { setting.database };
            (line, Setting { protocol, port, database, ..setting })
        });
        Round { setting, blocking: blocking.collect(), pipeline }
    }

    /// One client blocks in the setting, and one write serves it. That has the same result at a follower.
    fn with_one_client(setting: Setting) -> Round {
        let (blocking, _) = Round::new(setting).blocking.remove(0);
        let key = blocking.split(' ').find(|word| word.len() == 1 && "abyzst".contains(word)).expect("a key");
        let write = match key {
            "a" | "b" => format!("RPUSH {key} 1 2 3"),
            "y" | "z" => format!("ZADD {key} 1.5 m 2 n 3 o"),
            _ => format!("XADD {key} 1 f v"),
        };
        let pipeline = vec![piece(setting.way, vec![write])];
        Round { setting, blocking: vec![(blocking, setting)], pipeline }
    }

    /// Returns the pipeline's replies, the keys, and what each blocked client has got. `address` resolves a setting's
    /// port.
    fn play(&self, address: impl Fn(Setting) -> SocketAddr, pause: Duration) -> Vec<Option<String>> {
        let connect = |setting| Connection::open(address(setting), setting);
        let mut writer = connect(self.setting);
        let mut observer = Client::connect(address(self.blocking[0].1)).expect("a connection");
        let mut await_blocked = |count: usize| {
            let line = format!("blocked_clients:{count}\r");
            wait_until(&line, || observer.submit_line("INFO clients").text().contains(&line).then_some(()));
        };
        await_blocked(0);
        let select = format!("SELECT {}", self.setting.database);
        let set_up =
            parse_commands(&[&["FLUSHALL", &format!("SELECT {OTHER_DATABASE}")], GROUPS, &[&select], GROUPS].concat());
        assert_eq!(show(&writer.exchange(&set_up).concat()), r"+OK\r\n".repeat(set_up.len()), "{:?}", self.setting);
        let mut blocked = Vec::new();
        for (line, setting) in &self.blocking {
            let mut connection = connect(*setting);
            connection.send(&parse_commands(&[line]));
            blocked.push(connection);
            await_blocked(blocked.len());
        }
        let encode = |words: &Vec<String>| request(&Vec::from_iter(words.iter().map(String::as_str)));
        let pieces = Vec::from_iter(self.pipeline.iter().map(|piece| Vec::from_iter(piece.iter().flat_map(encode))));
        for piece in if pause.is_zero() { vec![pieces.concat()] } else { pieces } {
            writer.client.send(&piece).expect("it is read");
            sleep(pause);
        }
        let mut seen = Vec::from_iter(self.pipeline.iter().flatten().map(|_| Some(writer.read())));
        // At a follower, the pop comes after the reply to the write.
        seen.extend(blocked.pop_if(|it| it.setting.port == Port::Follower).map(|mut it| Some(it.read())));
        seen.extend(writer.exchange(&parse_commands(CONTENTS)).into_iter().map(Some));
        // A client that is still blocked gets no reply once it has closed its sending side.
        seen.extend(blocked.into_iter().map(|it| it.client.split()).map(|(mut client, socket)| {
            socket.shutdown_write();
            replies::read(client.stream())
        }));
        seen.iter().map(|reply| reply.as_deref().map(show)).collect()
    }
}

/// With slow syncs, the pipeline is sent in pieces, so that its requests are tried on top of entries in flight.
pub(super) fn compare(members: usize, sync_ms: u32, rounds: u64) {
    let (redis, cluster) = (Redis::start(), Cluster::with_slow_syncs(members, &[STANDALONE], sync_ms));
    let pause = Duration::from_millis(sync_ms.into()) / 5;
    let differs = |round: &Round| {
        let ours = round.play(|setting| setting.address(&cluster), pause);
        let theirs = round.play(|_| redis.address(), Duration::ZERO);
        let mut pairs = ours.iter().zip(&theirs).enumerate();
        let difference =
            pairs.find(|(_, (ours, theirs))| ours != theirs && !theirs.as_deref().is_some_and(has_no_entries));
        difference.inspect(|it| println!("{}\n  {it:?}", format!("{round:?}").replace(SCRIPT, ""))).is_some()
    };
    let random = (0..rounds).map(Setting::of).map(Round::new);
    let at_followers = (0..rounds).map(Setting::of).filter(|it| members > 1 && it.port == Port::Follower);
    let differing = random.chain(at_followers.map(Round::with_one_client)).filter(differs);
    assert_eq!(Vec::from_iter(differing.map(|it| it.setting.seed)), [0; 0], "the rounds that differ");
}
