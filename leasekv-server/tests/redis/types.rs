//! Compares the replies to random commands for collections, bitmaps and HyperLogLog with those of a real Redis.

use leasekv_server::redis::keyspace::clock::{LATEST_VERSION, SCRIPT_FIXES_VERSION};
use leasekv_server::redis::{Keyspace, Protocol, table};
use leasekv_server::server::backup::requests::Export;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::{Both, format_commands, now_ms, parse_commands};
use super::server::Redis;
use super::setting::{Setting, Words, spec};

const SEQUENCES: u64 = 2_250;
const COMMANDS: usize = 100;
/// Replaces a line of a reply that may differ.
pub(super) const ANY: &str = "?";

/// Command templates for each type, separated by commas. A capital letter is replaced by a random word from [`words`],
/// and `a|b` by either word. At each `?`, the command may end.
pub(crate) const TEMPLATES: [&str; 9] = [
    "lpush|rpush K V ? V V ? V, lpush|rpush K V V V, lpushx|rpushx K V ? V, lpop|rpop K ? N, llen K, lrange K N N, lindex K N, \
     lset K N V, ltrim K N N, lrem K N V, linsert K before|after|x V V, rpoplpush K K, brpoplpush K K T, lmove K K E E, \
     blmove K K E E T, blpop|brpop K K T, lmpop 2|2|1|0|9 K K E ? count N, blmpop T 2|2|1|0 K K E ? count N, \
     lpos K V ? rank|count|maxlen C ? rank|count|maxlen C",
    "hset|hmset K V V ? V N, hset K V F V V, hsetnx K V V, hget|hexists|hstrlen K V, hmget|hdel K V ? V, hincrby K V N, \
     hincrbyfloat K V F, hgetall|hkeys|hvals|hlen K, hrandfield K ? C ? withvalues, hscan K 0|0|x ? match P ? count N",
    "sadd K V ? V V, sadd K N N, srem K V ? V, smove K K V, spop K 100|0|-1|x, smembers|scard K, sismember K V, \
     smismember K V ? V, srandmember K ? C, sunion|sinter|sdiff K ? K ? K, sunionstore|sinterstore|sdiffstore K K ? K ? K, \
     sintercard 2|2|1|0|9 K K ? limit N, sscan K 0 count 1000 ? match P",
    "zadd K F V ? F V F V, zadd K 1|2 V 2|3 V 0.1 V, zadd K Z F V ? F V, zadd K Z Z F V, zincrby K F V, zrem|zmscore K V ? V, \
     zscore|zrank|zrevrank K V, zcard K, zcount|zremrangebyscore K S S, zremrangebyrank K N N, zpopmin|zpopmax K ? N, \
     zrange|zrevrange K N N ? rev|withscores ? withscores ? limit N N, zrange K S S byscore ? rev|withscores ? limit N N, \
     zrangebyscore|zrevrangebyscore K S S ? withscores ? limit N N, zrangestore K K N N ? rev|withscores, \
     zrangestore K K S S byscore ? rev ? limit N N, bzpopmin|bzpopmax K K T, zmpop 2|2|0 K K min|max|x ? count N, \
     bzmpop T 1 K min|max ? count N, zrandmember K ? C ? withscores, zscan K 0 ? match P, sadd c V V, \
     zunion|zinter|zdiff 2|2|2|1|0 K K ? withscores ? weights W W ? aggregate sum|min|max|x, zintercard 2|2|0 K K ? limit N, \
     zunionstore|zinterstore|zdiffstore K 2|2|2|9 K K ? aggregate sum|min|max ? weights W W ? withscores",
    "zadd K 0 V 0 V 0 V, zlexcount|zremrangebylex K L L, zrangebylex|zrevrangebylex K L L ? limit N N ? withscores, \
     zrange K L L bylex ? rev ? limit N N, zrangestore K K L L bylex ? rev",
    "xadd K I V V ? V V, xadd K 1-*|2-* V V, xadd K 2-* V V, xadd K nomkstream 2-* V V, xadd K maxlen|minid N 2-* V V, \
     xtrim K maxlen = N ? limit N, xtrim K minid I, xdel K I ? I, xlen K, xrange|xrevrange K B B ? count N, \
     xsetid K I ? entriesadded C ? maxdeletedid I, xread count N streams K I, xread block 0|-1|x streams K K I I, \
     xgroup create K G 0|0|$ ? mkstream ? entriesread C, xgroup create|setid K G I ? entriesread C, xgroup destroy K h, \
     xgroup createconsumer|delconsumer K G U, xreadgroup group G U count C streams K >, xreadgroup group G U streams K K > >, \
     xreadgroup group G U noack streams K >, xreadgroup group G U streams K I, xack K G I ? I, xpending K G, \
     xpending K G B B N ? U, xpending K G idle 0|500000 - + 9, xinfo groups K, xinfo consumers K G, \
     xclaim K G U 0|0|500000|x I I ? force|justid ? retrycount C ? idle 900000 ? lastid I, xinfo stream K ? full ? count N, \
     xautoclaim K G U 0|0|500000 B ? count N ? justid",
    "setbit K O 0|1|1|1|2, getbit K O, set K V, get K, bitcount K ? R R ? bit|byte|x, bitpos K 0|0|1|1|2 ? R ? R ? bit|byte|x, \
     bitop and|or|xor|not|x K K ? K ? K, bitfield|bitfield_ro K ? get Y O ? get Y O, rpush c x, \
     bitfield K overflow wrap|sat|fail|x set|incrby Y O X ? set|incrby Y O X ? overflow sat incrby Y O X, \
     bitfield K set|incrby Y O X ? get Y O",
    "pfadd K ? V ? V N, pfadd K X R O, pfcount K ? K ? K, pfmerge K ? K ? K, rpush c x",
    "rpush K N V, rpush a|b R R R, sadd b 1|2|3|10 1|2|3|10, zadd K F V, mset w1 F w2 1|2|-0 w3 V, hset h1|h2|h3 f F, \
     sort|sort_ro K ? asc|desc|alpha ? limit N N ? get Q ? get Q, sort|sort_ro K by w*|h*->f ? desc ? limit N N ? get Q, \
     rpush l V, zadd z F V, sort|sort_ro l|z by nosort ? desc ? limit N N, \
     sort K by w*|nosort|# store K ? desc ? limit N N ? get Q, \
     sort K alpha store K ? get Q, copy K K ? replace ? db 0|16|x, copy K K db 1 ? replace, move K 1|1|0|-1|x, \
     object encoding|refcount|freq w1|w2|w3|h1, object encoding|idletime|x none",
];
const COMMON_TEMPLATES: &str =
    "del|type|exists|get|persist|pexpiretime K, set c x, rename K K, pexpireat K 4102444800000";
const READS: [&str; 6] =
    ["lrange K 0 -1", "hgetall K", "smembers K", "zrange K 0 -1 withscores", "xrange K - +", "pexpiretime K"];

fn words(word: &str) -> &str {
    match word {
        "K" => "a|a|a|b|b|c",
        "V" => "a|b|c|1|2|10||a-value-that-is-too-long-to-be-inline",
        "N" => "0|0|1|1|2|3|-1|-1|-2|-5|100|9223372036854775807|-9223372036854775807|x",
        "C" => "0|1|2|3|-1|-3|20|x",
        "F" => "0|1|2|-1|0.1|1.5|1e3|1e-7|1e25|inf|-inf|+3|nan|x|",
        "W" => "1|2|0.5|inf|x",
        "S" => "-inf|-inf|+inf|inf|0|1|(1|2|(2|(0.1|(inf|x",
        "L" => "-|-|+|+|[a|(a|[b|(c|[|[10|x",
        "T" => "0|1|0.5|0|-1|x",
        "E" => "left|right|LEFT|RIGHT|x",
        "Z" => "nx|xx|gt|lt|ch|incr",
        "P" => "*|a*|?",
        "I" => "0|0-1|1|1-1|2|2-0|2-1|2-2|2-3|$|-|x",
        "B" => "-|-|+|+|0|1|2|2-1|(2-1|(2|(0-0|(-|x",
        "G" => "g|g|g|h",
        "U" => "u|v",
        "O" => "0|1|7|8|13|64|100|#0|#1|#3|40000|134217728|-1|x",
        "R" => "0|0|1|2|7|8|12|100|-1|-1|-2|-9|-100",
        "Y" => "u1|u4|u8|u16|u63|i1|i5|i8|i32|i64|u64|i0|x",
        "X" => "0|1|-1|5|100|-129|65535|4611686018427387904|-4611686018427387904|9223372036854775807|x",
        "Q" => "#|#|w*|h*->f|h*->|h*|w1",
        other => other,
    }
}

pub(crate) fn command(templates: &str, rng: &mut Xoshiro256PlusPlus) -> Vec<Vec<u8>> {
    let templates: Vec<&str> = if rng.random_ratio(1, 15) { COMMON_TEMPLATES } else { templates }.split(", ").collect();
    let mut command = Vec::new();
    for word in templates.choose(rng).expect("a form").split(' ') {
        match word {
            "?" if rng.random_ratio(1, 3) => break,
            "?" => {}
            _ => command
                .push(words(word).split('|').collect::<Vec<_>>().choose(rng).expect("a word").as_bytes().to_vec()),
        }
    }
    match rng.random_range(0..40) {
        // Now and then, test error handling and case: drop the last argument, add one, or capitalize the name. SPOP
        // keeps its arguments: without a count it pops a random member, so the replies could differ.
        0 if command[0] != b"spop" => drop(command.pop()),
        // Redis 7.4 has an option in this place.
        1 if command[0].ends_with(b"rank") && command.len() == 3 => {}
        1 => command.push(b"x".to_vec()),
        2 => command[0].make_ascii_uppercase(),
        _ => {}
    }
    command
}

/// Converts replies to lines of text. Bytes that are not printable are escaped, also line breaks in a bulk string.
pub(super) fn text(mut replies: &[u8]) -> String {
    let mut text = String::new();
    let mut bulk_len = None;
    while let Some(end) = bulk_len.or_else(|| replies.iter().position(|byte| *byte == b'\r')) {
        let line = replies[..end].escape_ascii().to_string();
        bulk_len = line.strip_prefix('$').filter(|_| bulk_len.is_none()).and_then(|len| len.parse().ok());
        text += &(line + "\r\n");
        replies = &replies[end + 2..];
    }
    text
}

/// Removes from a reply what may legitimately differ between our server and Redis: the order of sets, random choices,
/// times, and internal statistics.
pub(super) fn comparable<'a>(name: &str, mut reply: Vec<&'a str>) -> Vec<&'a str> {
    match name {
        "smembers" | "sunion" | "sinter" | "sdiff" | "spop" | "sscan" => reply.sort_unstable(),
        // Redis' PFCOUNT stores its estimate in the value's header, and ours does not.
        "get" if reply.last().is_some_and(|value| value.starts_with("HYLL")) => reply.truncate(1),
        "srandmember" | "hrandfield" | "zrandmember" => {
            reply.retain(|line| line.starts_with(['*', '_']) || line.contains(' ') || *line == "$-1")
        }
        "xpending" | "xinfo|stream" | "xinfo|consumers" => {
            for at in 1..reply.len() {
                // A pending stream entry ends with two integers: a time and a delivery count. Blank out the time.
                let is_delivery =
                    reply[at].starts_with(':') && reply.get(at + 1).is_some_and(|next| next.starts_with(':'));
                if is_delivery || ["idle", "seen-time", "radix-tree-keys", "radix-tree-nodes"].contains(&reply[at - 1])
                {
                    reply[at] = ANY;
                }
            }
        }
        _ => {}
    }
    reply
}

/// Returns the part of a command's reply that must be the same.
type Comparable<'a> = &'a dyn Fn(&Words, &[u8]) -> String;

fn comparable_text(command: &Words, reply: &[u8]) -> String {
    comparable(spec(command).map_or("", |spec| spec.name), text(reply).lines().collect()).join("\n")
}

fn snapshot(keyspace: &Keyspace) -> Vec<u8> {
    keyspace.freeze().encode_chunk(0, usize::MAX).0
}

/// Runs `commands` on a real Redis and on each of our `keyspaces`, and asserts that all give the same replies.
///
/// `once_tokens` has an item for each command. If it is `Some` and the command is a write, our keyspaces get the
/// command with the prefix `ONCE token`, which must not change the reply.
fn assert_same(
    both: &mut Both,
    keyspaces: &mut [Keyspace],
    commands: &[Vec<Vec<u8>>],
    once_tokens: &mut impl Iterator<Item = Option<usize>>,
    comparable: Comparable,
) {
    let theirs = both.redis.run(commands);
    for (number, command) in commands.iter().enumerate() {
        let token = once_tokens.next().flatten();
        for keyspace in &mut *keyspaces {
            let ours = both.ours_once(keyspace, command, token);
            if ours == theirs[number] {
                continue;
            }
            assert_eq!(
                comparable(command, &ours),
                comparable(command, &theirs[number]),
                "{:?}, after\n{}",
                both.redis.setting,
                format_commands(&commands[..=number])
            );
        }
    }
}

/// Commands for an empty keyspace.
pub(super) struct Sequence<'a> {
    pub(super) setting: Setting,
    /// The keyspace's log version.
    pub(super) version: u32,
    pub(super) commands: &'a [Words],
    /// Requests that show all the data.
    pub(super) reads: &'a [Words],
    pub(super) comparable: Comparable<'a>,
}

impl Sequence<'_> {
    /// Runs the commands on a real Redis and on our keyspace, and compares the replies.
    ///
    /// This also tests:
    /// - `ONCE`: `rng` chooses the writes that get it.
    /// - Snapshots: halfway through, a second keyspace is restored from a snapshot. It must reply identically.
    /// - Backups: at the end, our backup is loaded into Redis, and the data is compared again.
    pub(super) fn compare(&self, redis: &Redis, both: &mut Both, rng: &mut Xoshiro256PlusPlus) {
        let Sequence { setting, version, commands, reads, comparable } = *self;
        let mut once_tokens = (0..).map(|token| rng.random_ratio(1, 4).then_some(token));
        let mut keyspaces = [Keyspace::new(setting.seed), Keyspace::new(0)];
        let mut clock = keyspaces[0].clock();
        clock.upgrade_to(version);
        keyspaces[0].set_clock(clock);
        keyspaces[0].set_time(now_ms());
        both.begin(setting);
        let (first, second) = commands.split_at(commands.len() / 2);
        assert_same(both, &mut keyspaces[..1], first, &mut once_tokens, comparable);
        let items = snapshot(&keyspaces[0]);
        keyspaces[1].load_chunk(&items).expect("a snapshot");
        assert_same(both, &mut keyspaces, &[second, reads].concat(), &mut once_tokens, comparable);
        assert_eq!(snapshot(&keyspaces[0]), snapshot(&keyspaces[1]), "{setting:?}");

        both.begin(setting);
        let mut backup = Vec::new();
        Export::begin(&keyspaces[0], 1 << 20).expect("few exports").write(&mut backup).expect("memory");
        let restored = String::from_utf8(redis.answers(&backup)).expect("text");
        assert!(!restored.contains("\n-"), "{setting:?}: {restored}");
        assert_same(both, &mut keyspaces, reads, &mut once_tokens, comparable);
    }
}

/// [Compares](Sequence::compare) random sequences of the [`TEMPLATES`].
pub(crate) fn compare(protocol: Protocol) {
    let redis = Redis::start();
    let mut both = Both::new(&redis, protocol);
    let reads: Vec<_> = ["a", "b", "c"]
        .iter()
        .flat_map(|key| READS.map(|read| parse_commands(&[&read.replace('K', key)])))
        .flatten()
        .collect();
    for seed in 0..SEQUENCES {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(2 * seed + protocol as u64);
        let templates = TEMPLATES[seed as usize % TEMPLATES.len()];
        let commands: Vec<_> = (0..COMMANDS).map(|_| command(templates, &mut rng)).collect();
        // From log version 5 on, consumer groups count their lag as in Redis 8, not as in the Redis of this test.
        // From version 10 on, scores have the text of Redis 7.4, which `scores` compares.
        let version = match templates {
            _ if templates.contains("xgroup") => SCRIPT_FIXES_VERSION,
            _ if templates.contains("zadd K F") => 9,
            _ => LATEST_VERSION,
        };
        let setting = Setting { protocol, ..Setting::of(seed) };
        let sequence = Sequence { setting, version, commands: &commands, reads: &reads, comparable: &comparable_text };
        sequence.compare(&redis, &mut both, &mut rng);
    }
}

/// Compares our `COMMAND INFO` replies with those of Redis. Skips commands with subcommands. Also skips those whose key
/// specs have notes in Redis, and DELIFEQ, which is from Valkey.
pub(crate) fn compare_command_info() {
    let redis = Redis::start();
    let skipped = ["memory", "object", "xgroup", "xinfo", "bitfield", "pfcount", "sort", "sort_ro", "xadd", "delifeq"];
    // `options` compares these with Redis 7.4.
    let skipped = [&skipped[..], &["zrank", "zrevrank"]].concat();
    // Redis has notes on their keys, as for EVAL.
    let skipped = [&skipped[..], &["fcall", "fcall_ro"]].concat();
    let typed = table::all().iter().filter(|it| it.needs_types_version() && !skipped.contains(&it.name));
    let typed = typed.filter(|it| it.since <= "7.0.0");
    let commands: Vec<_> = typed.flat_map(|it| parse_commands(&[&format!("command info {}", it.name)])).collect();
    let (both, no_tokens) = (&mut Both::new(&redis, Protocol::Resp3), &mut std::iter::empty());
    assert_same(both, &mut [Keyspace::new(0)], &commands, no_tokens, &comparable_text);
}
