//! Compares results with hundreds or thousands of elements with those of Redis 7.4, at the ports of a cluster.

use std::collections::BTreeSet;

use super::answers::parse_commands;
use super::releases::Release;
use super::replies::{show, split};
use super::server::Redis;
use super::setting::{Connection, PERIOD, Setting, Words};
use crate::cluster::{Cluster, STANDALONE};

/// The numbers of elements, which `N` stands for below. Redis changes its encodings at 128 and 512.
const SIZES: [usize; 5] = [130, 600, 600, 1_100, 130];

const FILL: &str = "for i = 1, ARGV[1] do local m = 'm' .. i \
    redis.call('rpush', 'l', m) redis.call('hset', 'h', m, i) redis.call('sadd', 's', m) redis.call('sadd', 'i', i * 7) \
    redis.call('zadd', 'z', i % 50 / 2, m) redis.call('xadd', 'x', i, m, i) redis.call('set', m, i) end";

/// The commands whose elements have a defined order. `M` stands for all members.
const ORDERED: &str = "lrange l 0 -1, hmget h M, mget M, smismember s M, zmscore z M, zrange z 0 -1 withscores, \
    zrange z +inf 3 byscore rev limit 7 N, zunion 2 z s withscores, zinter 2 z s, sort i desc get # get m*, xrange x - +, \
    xrevrange x + (5 count N, xread streams x 0, xgroup create x g 0, xreadgroup group g u streams x >, \
    xreadgroup group g u streams x 0, xdel x 3 64 100 101, hpexpireat h 4102444800000 fields N M, hpersist h fields N M, \
    copy l t, lpop t N, zrangestore t z 0 -1, zpopmax t N, copy z t, bzmpop 0 1 t min count N, copy l t, \
    blmpop 0 1 t right count N";
/// The other commands, and how many elements of their replies belong together.
const UNORDERED: [(&str, usize); 9] = [
    ("keys m*", 1),
    ("hgetall h", 2),
    ("hvals h", 1),
    ("hrandfield h N", 1),
    ("smembers s", 1),
    ("sunion s i", 1),
    ("srandmember i N", 1),
    ("sinterstore t s s", 1),
    ("spop t N", 1),
];
/// The elements of the results of scripts, for each number `i`.
const ELEMENTS: [&str; 6] = [
    "{i, 'x'}",
    "{{}, {{i}}}",
    "({{ok = 'FINE'}, {err = 'NO x'}, {double = i / 2}, {map = {a = {i}}}, {set = {a = true}}, false, true})[i % 7 + 1]",
    "redis.call('xrange', 'x', i, i)",
    "cjson.decode(cjson.encode({i, {i}}))",
    "cmsgpack.unpack(cmsgpack.pack({i, {i}}))",
];
/// Scripts that pass a wide table through a library.
const SCRIPTS: [&str; 2] = [
    "return cjson.decode(cjson.encode(redis.call('xrange', 'x', '-', '+')))",
    "return cmsgpack.unpack(cmsgpack.pack(redis.call('xrange', 'x', '-', '+')))",
];
/// The commands with a cursor `C`, and how many elements of their replies belong together.
const CURSORS: [(&str, usize); 14] = [
    ("scan C count 100", 1),
    ("scan C match m*7 count 200", 1),
    ("scan C count 200 type set", 1),
    ("scan C type string match *1? count 200", 1),
    ("hscan h C count 100", 2),
    ("hscan h C novalues count 100", 1),
    ("hscan h C match m1* count 200 novalues", 1),
    ("sscan s C count 100", 1),
    ("sscan i C match *0 count 200", 1),
    ("zscan z C count 100", 2),
    ("zscan z C match m?? count 200", 2),
    ("xautoclaim x g v 0 C", 1),
    ("xautoclaim x g w 0 C count 64 justid", 1),
    ("xautoclaim x g u 500000 C count 20", 1),
];

fn command(line: &str, size: usize) -> Words {
    let words = line.split(' ').flat_map(|word| match word {
        "N" => vec![size.to_string()],
        "M" => (1..=size).map(|it| format!("m{it}")).collect(),
        _ => vec![word.to_owned()],
    });
    words.map(Vec::from).collect()
}

fn eval(script: &str, size: usize) -> Words {
    vec!["eval".into(), script.into(), "0".into(), size.to_string().into()]
}

/// Follows a cursor to its end, and returns the set of all that it has found.
fn follow(connection: &mut Connection, line: &str, width: usize) -> Vec<Vec<u8>> {
    let (mut found, mut cursor) = (BTreeSet::new(), "0".to_owned());
    for _ in 0..1_000 {
        let reply = connection.run(&parse_commands(&[&line.replace('C', &cursor)])).remove(0);
        let (_, parts) = split(&reply);
        assert!(parts.len() > 1, "{:?}: {line}: {}", connection.setting, show(&reply));
        found.extend(split(&parts[1]).1.chunks(width).map(<[_]>::concat));
        // Only the cursors and pages of XAUTOCLAIM are those of Redis.
        found.extend(line.starts_with('x').then_some(reply));
        cursor = String::from_utf8_lossy(&parts[0]).lines().nth(1).expect("a bulk string").to_owned();
        if cursor == "0" || cursor == "0-0" {
            return Vec::from_iter(found);
        }
    }
    panic!("{:?}: {line} has no end", connection.setting);
}

/// Returns each case with the parts of its result.
fn play(mut connection: Connection, size: usize) -> Vec<(&'static str, Vec<Vec<u8>>)> {
    let mut results = Vec::new();
    let mut run = |case, command, width: Option<usize>| {
        let reply = connection.run(&[command]).remove(0);
        assert!(reply[0] != b'-', "{:?}: {case}: {}", connection.setting, show(&reply));
        let (head, elements) = split(&reply);
        let mut parts = Vec::from_iter(elements.chunks(width.unwrap_or(1)).map(<[_]>::concat));
        if width.is_some() {
            parts.sort();
        }
        results.push((case, [vec![head], parts].concat()));
    };
    run("flushall", command("flushall", size), None);
    run(FILL, eval(FILL, size), None);
    UNORDERED.into_iter().for_each(|(line, width)| run(line, command(line, size), Some(width)));
    ORDERED.split(", ").for_each(|line| run(line, command(line, size), None));
    SCRIPTS.into_iter().for_each(|script| run(script, eval(script, size), None));
    for element in ELEMENTS {
        run(element, eval(&format!("local t = {{}} for i = 1, ARGV[1] do t[i] = {element} end return t"), size), None);
    }
    results.extend(CURSORS.map(|(line, width)| (line, follow(&mut connection, line, width))));
    results
}

pub(super) fn compare() {
    let (redis, cluster) = (Redis::start_release(Release::REDIS_7_4), Cluster::with_data(3, &[STANDALONE]));
    // These seeds have each combination of protocol, port and way once, and alternate between the databases.
    for setting in (0..PERIOD - 1).filter(|seed| seed / 2 % 2 == seed / 4 % 2).map(Setting::of) {
        let size = SIZES[setting.seed as usize % SIZES.len()];
        let addresses = [setting.address(&cluster), redis.address()];
        let [ours, theirs] = addresses.map(|address| play(Connection::open(address, setting), size));
        for ((case, ours), (_, theirs)) in ours.iter().zip(&theirs) {
            let at = (0..ours.len().max(theirs.len())).find(|at| ours.get(*at) != theirs.get(*at));
            let [ours, theirs] = [ours, theirs].map(|parts| at.and_then(|at| parts.get(at)).map(|it| show(it)));
            assert_eq!(ours, theirs, "{setting:?}, {size} elements, part {at:?} of {case}");
        }
    }
}
