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
use crate::standalone::{Comparison, Figures, Load};
use crate::systems::{Kind, System};

/// A name, the command that adds elements, an element, and the elements per key. With 0, one key has them all.
///
/// `#` is the number of the key, `%` that of the element, and `&` the count of elements. `200b` is a text of 200 bytes.
type Shape = (&'static str, &'static str, &'static str, usize);

#[rustfmt::skip]
const SHAPES: [Shape; 17] = [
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
    ("hashes of 50 fields", "HSET wide:#", "field% value-of-%", 50),
];

/// They run in this order on the data of [`SHAPES`]. `#` is a random number.
const REQUESTS: &str = "GET key:#;SET key:# 256b;MGET key:# key:# key:#;INCR counter:#;EXPIRE counter:# 9999;TTL counter:#;\
    EXISTS hash:#;INFO keyspace;SET large 100000b;GET large;BITCOUNT large;SETBIT bits 77 1;PFADD sketch #;PFCOUNT sketch;\
    HGET hash:# field3;HMGET job:# data field1;HGETALL hash:#;HLEN hash:#;HSET hash:# field3 #;HSET tiny:# field0 #;\
    HINCRBY job:# field1 1;HGET session:# field1;HEXPIRE session:# 9999 FIELDS 1 field1;HGET hash field:#;HSET hash field:# #;\
    SISMEMBER set:# 107;SMEMBERS set:#;SADD set:# 107;SINTER set:# set:#;SRANDMEMBER set:#;SISMEMBER set member:#;SADD set new:#;\
    ZSCORE zset:# member:3;ZRANGE zset:# 0 -1;ZRANGEBYSCORE zset:# 2 5;ZINCRBY zset:# 1 member:3;ZUNIONSTORE union 2 zset:# zset:#;\
    ZRANGE zset 100 199 WITHSCORES;ZRANK zset member:#;ZINCRBY zset 1 member:#;\
    LRANGE list:# 0 -1;LMOVE list:# list:# LEFT RIGHT;LRANGE list 0 99;LMOVE list list LEFT RIGHT;LPUSH list #;RPOP list;\
    XRANGE stream - + COUNT 100;XADD stream * sensor #;EVAL redis.call('hincrby',KEYS[1],'n',1) 1 hash:#;\
    EVAL return(cjson.encode(cjson.decode(ARGV[1]))) 0 {\"tries\":3,\"to\":[1,2,3],\"name\":\"mail\"}";
const KEYS: usize = 50_000;

fn words(line: &str) -> Vec<String> {
    let long = |word: &str| Some("x".repeat(word.strip_suffix('b')?.parse().ok()?));
    line.split(' ').map(|word| long(word).unwrap_or_else(|| word.to_owned())).collect()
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
fn memory(system: &System) -> [f64; 2] {
    let info: InfoDict = redis::cmd("INFO").arg("memory").query(&mut connect(system)).expect("a reply");
    [system.memory(0) as f64, info.get("used_memory").expect("a number")]
}

/// For each system, the geometric mean of all its figures.
fn geometric_mean(rows: &[Figures]) -> Figures {
    let mean = |system: usize| {
        let logarithms: Vec<f64> = rows.iter().flat_map(|row| &row.0[system]).map(|it| it.ln()).collect();
        vec![(logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp()]
    };
    Figures((0..rows[0].0.len()).map(mean).collect())
}

/// The parts `shapes` and `grown-shapes`: the bytes for a key, or for an element of a large one, while the data triples.
pub(crate) fn shapes(is_singly: bool) -> Table {
    let (mut results, mut rows) = (Comparison::new(Some(synced_peer())), Vec::new());
    for shape @ (name, _, _, len) in SHAPES.into_iter().filter(|shape| !is_singly || shape.3 > 1) {
        let third = (20 * KEYS / len.max(1)).min(4 * KEYS);
        let growth = |system: &System| {
            let [before, after] = [0..third, third..3 * third].map(|numbers| {
                fill(system, shape, numbers, is_singly);
                memory(system)
            });
            [0, 1].map(|at| (after[at] - before[at]) / (2 * third) as f64)
        };
        let all: Vec<_> = results.start(Kind::LeasekvAlone, 1).iter().map(growth).collect();
        let [resident, counted] = [0, 1].map(|at| Figures(all.iter().map(|it| vec![it[at]]).collect()));
        results.add(&format!("{name}, resident bytes"), &resident, "at most 2.2");
        results.add("  used_memory", &counted, "");
        rows.push(resident);
    }
    results.add("geometric mean, resident", &geometric_mean(&rows), "at most 1.1");
    results.table
}

/// The part `flush`: how much memory returns to the system.
pub(crate) fn flush() -> Table {
    let mut results = Comparison::new(Some(synced_peer()));
    let systems = results.start(Kind::LeasekvAlone, 1);
    let resident = || Figures(systems.iter().map(|it| vec![it.memory(0) as f64 / 1e6]).collect());
    systems.iter().for_each(|system| fill(system, SHAPES[4], 0..600_000, false));
    results.add("600,000 job hashes, resident MB", &resident(), "");
    systems.iter().for_each(|system| redis::cmd("FLUSHALL").exec(&mut connect(system)).expect("a reply"));
    thread::sleep(Duration::from_secs(20));
    results.add("20 s after FLUSHALL", &resident(), "");
    results.table
}

/// The part `commands`: the processor time for a request. Each runs once, for about `duration`.
pub(crate) fn commands(duration: Duration) -> Table {
    const FIRST_REQUESTS: u64 = 1024;
    let (mut results, mut rows) = (Comparison::new(Some(synced_peer())), Vec::new());
    let systems = results.start(Kind::LeasekvAlone, 1);
    for (system, shape) in systems.iter().flat_map(|system| SHAPES.map(|shape| (system, shape))) {
        fill(system, shape, 0..KEYS, false);
    }
    for request in REQUESTS.split(';') {
        let words = words(&request.replace('#', "__rand_int__"));
        let command: Vec<&str> = words.iter().map(String::as_str).collect();
        let load = Load { command: &command, connections: 32, pipeline: 16, keys: KEYS as u64, is_at_follower: false };
        let time = |system| {
            let rate = load.run(system, FIRST_REQUESTS)[0].min(1e6);
            vec![load.run(system, FIRST_REQUESTS.max((rate * duration.as_secs_f64()) as u64))[1]]
        };
        let times = Figures(systems.iter().map(time).collect());
        results.add(&format!("{request:.40}, µs"), &times, "at most 3");
        rows.push(times);
    }
    results.add("geometric mean", &geometric_mean(&rows), "at most 1.2");
    results.table
}
