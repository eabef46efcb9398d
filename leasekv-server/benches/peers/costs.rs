//! Measures the memory for usual shapes of data, and the processor time for common requests. It compares single servers:
//! this one, an earlier release, and a Valkey that syncs every write.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use comfy_table::Table;
use redis::{Connection, InfoDict};

use crate::requests::synced_peer;
use crate::standalone::{Comparison, Figures, Load, take_turns};
use crate::systems::{Kind, System};
use crate::table::median;

/// A name, the command that adds elements, an element, and the elements per key. With 0, one key has them all.
///
/// `#` is the number of the key, `%` that of the element, and `&` the count of elements. `200b` is a text of 200 bytes.
pub(crate) type Shape = (&'static str, &'static str, &'static str, usize);

#[rustfmt::skip]
const SHAPES: [Shape; 16] = [
    ("strings of 256 bytes", "SET key:#", "256b", 1),
    ("counters with a lifetime", "SET counter:#", "7 EX 9999", 1),
    ("hashes of 1 field", "HSET tiny:#", "field% value%", 1),
    ("hashes of 10 fields", "HSET hash:#", "field% value-of-%", 10),
    ("job hashes", "HSET job:# data 200b", "field% 170000000%", 7),
    ("hashes of 3 fields with lifetimes", "HSETEX session:# EX 9999 FIELDS &", "field% value-of-%", 3),
    ("sets of 20 numbers", "SADD set:#", "10%", 20),
    ("sets of 3 tokens", "SADD tokens:#", "0123456789abcdef0123456789abcde%", 3),
    ("sorted sets of 10", "ZADD zset:#", "%.5 member:%", 10),
    ("lists of 10", "RPUSH list:#", "element:%", 10),
    ("one list of 200-byte jobs", "RPUSH jobs", "200b", 0),
    ("one list of IDs", "RPUSH list", "%", 0),
    ("one hash", "HSET hash", "field:# value-of-field-#", 0),
    ("one set", "SADD set", "member:#", 0),
    ("one sorted set", "ZADD zset", "%.5 member:#", 0),
    ("one stream", "XADD stream *", "sensor % value 21.5 unit celsius", 0),
];
/// Collections of this size are neither small nor large. They do not count for the mean and the worst case.
const WIDE_HASHES: Shape = ("hashes of 50 fields", "HSET wide:#", "field% value-of-%", 50);

/// They run in this order on the data of [`SHAPES`]. `#` is a random number.
const REQUESTS: &str = "GET key:#;SET key:# 256b;MGET key:# key:# key:#;INCR counter:#;EXPIRE counter:# 9999;TTL counter:#;\
    EXISTS hash:#;INFO keyspace;INFO;SET large 100000b;GET large;SET huge 1000000b;GET huge;BITCOUNT bits;SETBIT bits 77 1;\
    PFCOUNT sketch;PFADD sketch #;\
    HGET hash:# field3;HMGET job:# data field1;HGETALL hash:#;HLEN hash:#;HSET hash:# field3 #;HSET tiny:# field0 #;\
    HINCRBY job:# field1 1;HGET session:# field1;HEXPIRE session:# 9999 FIELDS 1 field1;HGET hash field:#;HSET hash field:# #;\
    SISMEMBER set:# 107;SMEMBERS set:#;SADD set:# 107;SINTER set:# set:#;SRANDMEMBER set:#;SISMEMBER set member:#;SADD set new:#;\
    ZSCORE zset:# member:3;ZRANGE zset:# 0 -1;ZRANGEBYSCORE zset:# 2 5;ZINCRBY zset:# 1 member:3;ZUNIONSTORE union 2 zset:# zset:#;\
    ZRANDMEMBER board:110;ZSCAN board:110 0;ZRANDMEMBER board:140;ZSCAN board:140 0;\
    ZRANGE zset 100 199 WITHSCORES;ZRANK zset member:#;ZINCRBY zset 1 member:#;\
    LRANGE list:# 0 -1;LMOVE list:# list:# LEFT RIGHT;LRANGE list 0 99;LMOVE list list LEFT RIGHT;LPUSH list #;RPOP list;\
    XRANGE stream - + COUNT 100;XADD stream * sensor #;EVAL redis.call('hincrby',KEYS[1],'n',1) 1 hash:#;\
    EVAL return(cjson.encode(cjson.decode(ARGV[1]))) 0 JSON;\
    EVAL return(cmsgpack.pack(cmsgpack.unpack(redis.call('get',KEYS[1])))) 1 packed";
/// The argument `JSON`. The key `packed` has the same as MessagePack.
const JSON: &str =
    r#"{"name":"mail","tries":3,"delay":120,"to":[1,2,3],"urgent":true,"backoff":{"type":"fixed","ms":50}}"#;
const KEYS: usize = 50_000;
const ROUNDS: usize = 3;

fn words(line: &str) -> Vec<String> {
    let long = |word: &str| Some("x".repeat(word.strip_suffix('b')?.parse().ok()?));
    line.split(' ').map(|word| long(word).unwrap_or_else(|| word.replace("JSON", JSON))).collect()
}

fn connect(system: &System) -> Connection {
    let client = redis::Client::open(format!("redis://{}", system.standalone_addresses()[0]));
    client.and_then(|it| it.get_connection()).expect("a connection")
}

/// Adds the keys with these numbers, or the elements if the shape has one key.
fn fill(system: &System, (_, start, element, len): Shape, numbers: Range<usize>, is_singly: bool) {
    let socket = TcpStream::connect(system.standalone_addresses()[0]).expect("a connection");
    let mut replies = BufReader::new(&socket).lines().map(|line| line.expect("a reply"));
    let step = if is_singly { 1 } else { len.max(1) };
    for first in (0..len.max(1)).step_by(step) {
        let elements: Vec<_> = (first..first + step).map(|at| element.replace('%', &at.to_string())).collect();
        let elements = if len == 0 { element } else { &elements.join(" ") };
        let form = format!("{} {elements}", start.replace('&', &step.to_string()));
        let form = words(&form).join(" ") + "\r\n";
        let request = |number: usize| form.replace('#', &format!("{number:012}")).replace('%', &number.to_string());
        for batch in numbers.clone().step_by(1000) {
            let requests: String = (batch..numbers.end.min(batch + 1000)).map(request).collect();
            (&socket).write_all((requests + "PING\r\n").as_bytes()).expect("a connection");
            replies.by_ref().take_while(|it| it != "+PONG").for_each(|it| assert!(!it.starts_with('-'), "{it}"));
        }
    }
}

/// The resident memory and `used_memory`.
pub(crate) fn memory(system: &System) -> [f64; 2] {
    let info: InfoDict = redis::cmd("INFO").arg("memory").query(&mut connect(system)).expect("a reply");
    [system.memory(0) as f64, info.get("used_memory").expect("a number")]
}

pub(crate) fn is_selected(name: &str) -> bool {
    std::env::var("BENCH_ONLY").ok().is_none_or(|only| only.split(';').any(|part| name.contains(part)))
}

/// Calls `work` for all systems at the same time.
pub(crate) fn for_each<R: Send>(systems: &[System], work: impl Fn(&System) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = systems.iter().map(|system| scope.spawn(|| work(system))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it works")).collect()
    })
}

/// The name of a shape or a request, and each system's figure for it.
type Row = (String, Vec<f64>);

pub(crate) fn single(figures: impl IntoIterator<Item = f64>) -> Figures {
    Figures(figures.into_iter().map(|figure| vec![figure]).collect())
}

/// Adds the geometric mean of `rows`, and the row that is worst beside each other system. The aims are for the last system.
pub(crate) fn summarize(results: &mut Comparison, rows: &[Row], [mean_aim, worst_aim]: [&str; 2]) {
    let Some(count) = rows.first().map(|(_, figures)| figures.len()) else {
        return;
    };
    let mean =
        |system| (rows.iter().map(|(_, figures)| figures[system]).map(f64::ln).sum::<f64>() / rows.len() as f64).exp();
    results.add("geometric mean", &single((0..count).map(mean)), mean_aim);
    for other in 1..count {
        let ratio = |(_, figures): &&Row| figures[0] / figures[other];
        let (name, figures) = rows.iter().max_by(|a, b| ratio(a).total_cmp(&ratio(b))).expect("there are rows");
        let (whom, aim) = if other + 1 == count { (synced_peer().name(), worst_aim) } else { ("the release", "") };
        results.add(&format!("worst beside {whom}: {name}"), &single(figures.clone()), aim);
    }
}

/// The parts `shapes` and `grown-shapes`: the bytes for a key, or for an element of a large one, while the data triples.
pub(crate) fn shapes(is_singly: bool) -> Table {
    let (mut results, mut rows, mut shares) = (Comparison::new(Some(synced_peer())), Vec::new(), Vec::new());
    let all = SHAPES.into_iter().chain([WIDE_HASHES]);
    for shape @ (name, _, _, len) in all.filter(|shape| is_selected(shape.0) && (!is_singly || shape.3 > 1)) {
        let third = (20 * KEYS / len.max(1)).min(4 * KEYS);
        let all = for_each(&results.start(Kind::LeasekvAlone, 1), |system| {
            let [before, after] = [0..third, third..3 * third].map(|numbers| {
                fill(system, shape, numbers, is_singly);
                memory(system)
            });
            [0, 1].map(|at| (after[at] - before[at]) / (2 * third) as f64)
        });
        let [resident, counted] = [0, 1].map(|at| Vec::from_iter(all.iter().map(|it| it[at])));
        results.add(&format!("{name}, resident bytes"), &single(resident.clone()), "");
        results.add("  used_memory", &single(counted), "");
        if shape != WIDE_HASHES {
            rows.push((name.to_owned(), resident));
            shares.push((name, Vec::from_iter(all.iter().map(|[resident, counted]| counted / resident))));
        }
    }
    summarize(&mut results, &rows, if is_singly { ["", ""] } else { ["at most 1.1", "at most 2.2"] });
    if let Some((name, least)) = shares.into_iter().min_by(|a, b| a.1[0].total_cmp(&b.1[0])) {
        results.add(&format!("least used_memory over resident: {name}"), &single(least), "itself at least 0.7");
    }
    results.table
}

/// The part `flush`: how much memory returns to the system.
pub(crate) fn flush() -> Table {
    let mut results = Comparison::new(Some(synced_peer()));
    let systems = results.start(Kind::LeasekvAlone, 1);
    let megabytes = |system: &System| system.memory(0) as f64 / 1e6;
    let all = for_each(&systems, |system| {
        for first in (0..).step_by(1000).take_while(|_| megabytes(system) < 300.0) {
            fill(system, SHAPES[4], first..first + 1000, false);
        }
        let before = megabytes(system);
        redis::cmd("FLUSHALL").exec(&mut connect(system)).expect("a reply");
        thread::sleep(Duration::from_secs(20));
        [before, megabytes(system)]
    });
    results.add("job hashes, resident MB", &single(all.iter().map(|[before, _]| *before)), "");
    results.add("20 s after FLUSHALL", &single(all.iter().map(|[_, after]| *after)), "");
    results.add("  share", &single(all.iter().map(|[before, after]| after / before)), "itself at most 0.33");
    results.table
}

/// Stores the data that [`REQUESTS`] work on.
fn prepare(system: &System) {
    SHAPES.into_iter().for_each(|shape| fill(system, shape, 0..KEYS, false));
    fill(system, ("", "PFADD sketch", "#", 0), 0..20_000, false);
    for (start, len) in [("ZADD board:110", 110), ("ZADD board:140", 140)] {
        fill(system, ("", start, "%.5 m%", len), 0..1, false);
    }
    let mut connection = connect(system);
    let packing = "EVAL redis.call('set',KEYS[1],cmsgpack.pack(cjson.decode(ARGV[1]))) 1 packed JSON";
    for request in ["SET bits 125000b", "SET large 100000b", "SET huge 1000000b", packing] {
        let words = words(request);
        redis::cmd(&words[0]).arg(&words[1..]).exec(&mut connection).expect("a reply");
    }
}

/// The part `commands`: the processor time for a request. All its rounds at one system take a quarter of `duration`.
pub(crate) fn commands(duration: Duration) -> Table {
    let (mut results, mut rows) = (Comparison::new(Some(synced_peer())), Vec::new());
    let mut systems = results.start(Kind::LeasekvAlone, 1);
    for_each(&systems, prepare);
    for request in REQUESTS.split(';').filter(|request| is_selected(request)) {
        let words = words(&request.replace('#', "__rand_int__"));
        let command: Vec<&str> = words.iter().map(String::as_str).collect();
        let pipeline = if request.contains("huge") { 1 } else { 16 };
        let load = Load { command: &command, connections: 32, pipeline, keys: KEYS as u64, is_at_follower: false };
        let (least, round_us) = (2 * load.connections * pipeline, duration.as_secs_f64() * 1e6 / (4 * ROUNDS) as f64);
        // The first run tells how many requests fill a round.
        let count = |[rate, us]: [f64; 2]| least.max((round_us / us.max(1e6 / rate)) as u64);
        let mut counts: Vec<u64> = systems.iter().map(|system| count(load.run(system, least))).collect();
        let [times] = take_turns(&mut systems, ROUNDS, |position, system| {
            let figures = load.run(system, counts[position].next_multiple_of(least / 2));
            counts[position] = count(figures);
            [figures[1]]
        });
        let name = format!("{request:.40}");
        results.add(&format!("{name}, µs"), &times, "");
        rows.push((name, times.0.into_iter().map(|rounds| median(rounds.into_iter())).collect()));
    }
    summarize(&mut results, &rows, ["at most 1.2", "at most 3"]);
    results.table
}
