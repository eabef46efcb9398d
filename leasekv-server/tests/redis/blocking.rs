//! Blocks clients at this project's leader and at a real Redis, sends both the same random pipeline, and compares all
//! replies and keys.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::server::Redis;
use crate::client::{Client, Value, request};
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
const SET_UP: &[&str] = &["FLUSHALL", "XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE t g 0 MKSTREAM"];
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
    blocking: Vec<String>,
    /// The requests, in the pieces in which they are sent.
    pipeline: Vec<Vec<Vec<String>>>,
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Redis 7.0 gives a reader such a reply if one transaction adds an entry and trims it. Later releases let it wait on.
fn has_no_entries(reply: &Value) -> bool {
    ["s", "t"]
        .iter()
        .any(|key| *reply == Value::List(vec![Value::List(vec![Value::bulk(key), Value::List(Vec::new())])]))
}

impl Round {
    fn new(rng: &mut Xoshiro256PlusPlus) -> Round {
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
        let blocking = (0..rng.random_range(1..=4)).map(|_| line(BLOCKING, rng)).collect();
        let pipeline = (0..rng.random_range(2..=7)).map(|_| {
            let lines = Vec::from_iter((0..rng.random_range(2..=3)).map(|_| line(COMMANDS, rng)));
            match rng.random_range(0..6) {
                0 => [&["MULTI".to_owned()], &lines[..], &["EXEC".to_owned()]]
                    .concat()
                    .iter()
                    .map(|it| words(it))
                    .collect(),
                1 => vec![[vec!["EVAL".to_owned(), SCRIPT.to_owned(), "0".to_owned()], lines].concat()],
                _ => vec![words(&lines[0])],
            }
        });
        Round { blocking, pipeline: pipeline.collect() }
    }

    /// Returns the pipeline's replies, the keys, and what each blocked client has got. Each connection goes to the
    /// address that `port` returns.
    fn play(&self, mut port: impl FnMut() -> SocketAddr, pause: Duration) -> Vec<Option<Value>> {
        let mut connect = || Client::connect(port()).expect("a connection");
        let mut writer = connect();
        let await_blocked = |writer: &mut Client, count: usize| {
            let line = format!("blocked_clients:{count}\r");
            wait_until(&line, || writer.submit_line("INFO clients").text().contains(&line).then_some(()));
        };
        await_blocked(&mut writer, 0);
        SET_UP.iter().for_each(|line| assert_eq!(writer.submit_line(line), Value::ok()));
        let mut blocked = Vec::new();
        for line in &self.blocking {
            let mut client = connect();
            client.send(format!("{line}\r\n").as_bytes()).expect("it is read");
            blocked.push(client);
            await_blocked(&mut writer, blocked.len());
        }
        let encode = |words: &Vec<String>| request(&Vec::from_iter(words.iter().map(String::as_str)));
        let pieces = Vec::from_iter(self.pipeline.iter().map(|piece| Vec::from_iter(piece.iter().flat_map(encode))));
        for piece in if pause.is_zero() { vec![pieces.concat()] } else { pieces } {
            writer.send(&piece).expect("it is read");
            sleep(pause);
        }
        let mut seen = Vec::from_iter(self.pipeline.iter().flatten().map(|_| writer.read().ok()));
        seen.extend(CONTENTS.iter().map(|line| Some(writer.submit_line(line))));
        // A client that is still blocked gets no reply once it has closed its sending side.
        seen.extend(blocked.into_iter().map(Client::split).map(|(mut client, socket)| {
            socket.shutdown_write();
            client.read().ok()
        }));
        seen
    }
}

/// With slow syncs, the pipeline is sent in pieces, so that its requests are tried on top of entries in flight.
pub(super) fn compare(members: usize, sync_ms: u32, rounds: u64) {
    let (redis, cluster) = (Redis::start(), Cluster::with_slow_syncs(members, &[STANDALONE], sync_ms));
    let pause = Duration::from_millis(sync_ms.into()) / 5;
    let differs = |seed: &u64| {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(*seed);
        let (round, leader) = (Round::new(rng), cluster.leader());
        let ports = [cluster.address(leader), cluster.standalone_address(leader)];
        let ours = round.play(|| ports[rng.random_range(0..2)], pause);
        let theirs = round.play(|| redis.address(), Duration::ZERO);
        let mut pairs = ours.iter().zip(&theirs).enumerate();
        let difference =
            pairs.find(|(_, (ours, theirs))| ours != theirs && !theirs.as_ref().is_some_and(has_no_entries));
        difference
            .inspect(|it| println!("seed {seed}: {}\n  {it:?}", format!("{round:?}").replace(SCRIPT, "")))
            .is_some()
    };
    (0..members).for_each(|position| drop(cluster.standalone_client(position)));
    assert_eq!(Vec::from_iter((0..rounds).filter(differs)), [0; 0], "the rounds that differ");
}
