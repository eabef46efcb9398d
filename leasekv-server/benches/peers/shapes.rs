//! The part `shapes`: the memory for usual shapes of data. It compares single servers: this one, an earlier release,
//! and a Valkey that syncs every write.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::thread;

use comfy_table::Table;
use redis::{Connection, InfoDict};

use crate::standalone::{Comparison, Figures};
use crate::systems::{Kind, System, synced_peer};

/// A name, the command that adds elements, an element, and the elements per key. With 0, one key has them all.
///
/// `#` is the number of the key, `%` that of the element, and `&` the count of elements. `200b` is a text of 200 bytes.
type Shape = (&'static str, &'static str, &'static str, usize);

#[rustfmt::skip]
const SHAPES: [Shape; 17] = [
    ("strings of 256 bytes", "SET key:#", "256b", 1),
    ("counters with a TTL", "SET counter:#", "7 EX 9999", 1),
    ("hashes of 1 field", "HSET tiny:#", "field% value%", 1),
    ("hashes of 10 fields", "HSET hash:#", "field% value-of-%", 10),
    ("hashes of 50 fields", "HSET wide:#", "field% value-of-%", 50),
    ("job hashes", "HSET job:# data 200b", "field% 170000000%", 7),
    ("hashes of 3 fields with TTLs", "HSETEX session:# EX 9999 FIELDS &", "field% value-of-%", 3),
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
/// The first third of the data has at most this many keys, and at most this many elements.
const THIRD_KEYS: usize = 200_000;
const THIRD_ELEMENTS: usize = 1_000_000;

fn words(line: &str) -> Vec<String> {
    let long = |word: &str| Some("x".repeat(word.strip_suffix('b')?.parse().ok()?));
    line.split(' ').map(|word| long(word).unwrap_or_else(|| word.to_owned())).collect()
}

fn connect(system: &System) -> Connection {
    let client = redis::Client::open(format!("redis://{}", system.standalone_addresses()[0]));
    client.and_then(|it| it.get_connection()).expect("a connection")
}

/// Adds the keys with these numbers, or the elements if the shape has one key.
fn fill(system: &System, (_, start, element, len): Shape, numbers: Range<usize>) {
    let socket = TcpStream::connect(system.standalone_addresses()[0]).expect("a connection");
    let mut replies = BufReader::new(&socket).lines().map(|line| line.expect("a reply"));
    let elements: Vec<_> = (0..len).map(|at| element.replace('%', &at.to_string())).collect();
    let elements = if len == 0 { element } else { &elements.join(" ") };
    let form = format!("{} {elements}", start.replace('&', &len.to_string()));
    let form = words(&form).join(" ") + "\r\n";
    let request = |number: usize| form.replace('#', &format!("{number:012}")).replace('%', &number.to_string());
    for batch in numbers.clone().step_by(1000) {
        let requests: String = (batch..numbers.end.min(batch + 1000)).map(request).collect();
        (&socket).write_all((requests + "PING\r\n").as_bytes()).expect("a connection");
        replies.by_ref().take_while(|it| it != "+PONG").for_each(|it| assert!(!it.starts_with('-'), "{it}"));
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

pub(crate) fn single(figures: impl IntoIterator<Item = f64>) -> Figures {
    Figures(figures.into_iter().map(|figure| vec![figure]).collect())
}

/// Measures the bytes for a key, or for an element of a large one, while the data triples.
pub(crate) fn measure() -> Table {
    let mut results = Comparison::new(Some(synced_peer()));
    for shape @ (name, _, _, len) in SHAPES.into_iter().filter(|shape| is_selected(shape.0)) {
        let third = (THIRD_ELEMENTS / len.max(1)).min(THIRD_KEYS);
        let all = for_each(&results.start(Kind::LeasekvAlone, 1), |system| {
            let [before, after] = [0..third, third..3 * third].map(|numbers| {
                fill(system, shape, numbers);
                memory(system)
            });
            [0, 1].map(|at| (after[at] - before[at]) / (2 * third) as f64)
        });
        let [resident, counted] = [0, 1].map(|at| single(all.iter().map(|it| it[at])));
        results.add(&format!("{name}, resident bytes"), &resident, "");
        results.add("  used_memory", &counted, "");
    }
    results.table
}
