//! Fills a server with keys, and compares two servers without the import's own code.

use std::collections::BTreeMap;

use crate::client::{Client, Value};
use crate::cluster::wait_until;

/// Sends a request, and returns its reply, which must not be an error.
pub(crate) fn call(client: &mut Client, words: &[&[u8]]) -> Value {
    let reply = try_call(client, words);
    assert!(!matches!(reply, Value::Error(_)), "{}: {reply:?}", words[0].escape_ascii());
    reply
}

fn try_call(client: &mut Client, words: &[&[u8]]) -> Value {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    client.send(&bytes).expect("it reads");
    client.read().expect("a reply")
}

pub(crate) fn has_command(client: &mut Client, name: &str) -> bool {
    client.submit(&["COMMAND", "INFO", name]) != Value::List(vec![Value::Null])
}

/// Sends requests that are separated by `;`, and whose words are separated by spaces.
pub(crate) fn send(client: &mut Client, requests: &str) {
    for request in requests.split(';') {
        call(client, &request.split_whitespace().map(str::as_bytes).collect::<Vec<_>>());
    }
}

/// Runs `body` in Lua for each `i` from 1 to `count`.
pub(crate) fn repeat(client: &mut Client, count: usize, body: &str) {
    call(client, &[b"EVAL", format!("local r = redis.call for i = 1, {count} do {body} end").as_bytes(), b"0"]);
}

/// Returns a field of `INFO`.
pub(crate) fn info_number(client: &mut Client, name: &str) -> usize {
    let info = client.submit(&["INFO"]).text();
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect(name)
}

/// Stores small and large values of all types, with their corner cases.
pub(crate) fn fill(client: &mut Client) {
    call(client, &[b"SET", b"", b""]);
    call(client, &[b"HSET", b"\xff\0\r\n", b"", b"\x80\r\n", b"b", b""]);
    call(client, &[b"RPUSH", b"wide", &[b'w'; 300_000], b"", &[b'v'; 300_000]]);
    send(
        client,
        "SET brief 1 EX 1000; SETRANGE long 600000 x; SETRANGE round 262143 x; PFADD visitors a b c; SETBIT bits 99 1;
         RPUSH list a b a; PEXPIRE list 5000000; SADD numbers 3 1 2; SADD words x y;
         ZADD scores 0.1 a inf b -inf c 5e-324 d 1.7976931348623157e308 e 9007199254740993 f 0.30000000000000004 g;
         XGROUP CREATE empty group $ MKSTREAM; XADD drained MAXLEN 0 7-7 a b;
         XADD last 18446744073709551615-18446744073709551615 a b;
         XADD jobs 1-1 a b a c; XADD jobs 2-1 a b; XADD jobs 3-1 a b; XADD jobs 4-1 a b; XADD jobs 5-1 a b;
         XGROUP CREATE jobs one 0; XGROUP CREATE jobs two 0; XGROUP CREATE jobs late 3-5;
         XREADGROUP GROUP one ann COUNT 4 STREAMS jobs >; XREADGROUP GROUP two bob COUNT 2 STREAMS jobs >;
         XCLAIM jobs one cay 0 2-1 IDLE 3600000 RETRYCOUNT 7; XGROUP CREATECONSUMER jobs one idle;
         XTRIM jobs MAXLEN 4; XDEL jobs 3-1 5-1; EXPIRE jobs 9000;
         XADD ghosts 1-1 a b; XGROUP CREATE ghosts group 0; XREADGROUP GROUP group ann STREAMS ghosts >; XDEL ghosts 1-1;
         SELECT 15",
    );
    repeat(
        client,
        700,
        "r('RPUSH', 'list', i) r('SADD', 'set', 'm' .. i) r('HSET', 'hash', 'f' .. i, i) r('ZADD', 'zset', i / 7, i)
         r('XADD', 'stream', i .. '-0', 'f', string.rep('v', 500))",
    );
    send(client, "XGROUP CREATE stream all 0; XREADGROUP GROUP all ann COUNT 300 STREAMS stream >; SELECT 0");
}

/// Stores small and large hashes whose fields have TTLs.
pub(crate) fn fill_with_field_ttls(client: &mut Client) {
    call(client, &[b"HSET", b"odd\xff", b"", b"1", b"\0\r\n", b"2", b"FIELDS", b"3"]);
    call(client, &[b"HEXPIRE", b"odd\xff", b"5000", b"FIELDS", b"2", b"", b"\0\r\n"]);
    send(
        client,
        "HSET both a 1 b 2; HEXPIRE both 7000 FIELDS 1 a; HEXPIRE both 9000 FIELDS 1 b; EXPIRE both 8000; SELECT 1",
    );
    let body =
        "r('HSET', 'large', i, i) if i % 3 > 0 then r('HEXPIRE', 'large', 1000 + i % 50 * 100, 'FIELDS', 1, i) end";
    repeat(client, 3_000, body);
    send(client, "SELECT 0");
}

/// The replies of `command`, such as `HPTTL`, for a hash's fields in the order of their names. They are -1 at a server
/// without the command. Other types have no fields.
fn field_times(client: &mut Client, command: &str, key: &[u8]) -> Vec<i64> {
    let Value::List(names) = try_call(client, &[b"HKEYS", key]) else { return Vec::new() };
    let mut names =
        Vec::from_iter(names.iter().filter_map(|it| if let Value::Bulk(name) = it { Some(&name[..]) } else { None }));
    if !has_command(client, command) {
        return vec![-1; names.len()];
    }
    names.sort_unstable();
    // Some targets accept only short requests.
    let times = names.chunks(200).flat_map(|names| {
        let count = names.len().to_string();
        items(call(client, &[&[command.as_bytes(), key, b"FIELDS", count.as_bytes()], names].concat()))
    });
    times.map(|it| it.text().parse().expect("a time")).collect()
}

fn items(value: Value) -> Vec<Value> {
    let Value::List(items) = value else { panic!("{value:?} is no list") };
    items
}

/// All that a key has: its times, which may differ a little between servers, and the rest as text.
#[derive(Debug, Default)]
struct Described {
    times_ms: Vec<i64>,
    rest: Vec<String>,
}

impl Described {
    /// Adds a part of a reply to `XINFO STREAM FULL`, without the fields that depend on the server.
    fn add_stream_fields(&mut self, info: Value) {
        for pair in items(info).chunks(2) {
            match (pair[0].text().as_str(), pair[1].clone()) {
                ("groups" | "consumers", all) => items(all).into_iter().for_each(|it| self.add_stream_fields(it)),
                ("pending", all) => {
                    for mut row in items(all).into_iter().map(items) {
                        self.times_ms.push(row.remove(row.len() - 2).text().parse().expect("a time"));
                        self.rest.push(format!("{row:?}"));
                    }
                }
                (
                    "name"
                    | "entries"
                    | "entries-added"
                    | "entries-read"
                    | "last-delivered-id"
                    | "last-generated-id"
                    | "max-deleted-entry-id",
                    _,
                ) => self.rest.push(format!("{pair:?}")),
                _ => {}
            }
        }
    }
}

fn describe(client: &mut Client, key: &[u8]) -> Described {
    let (kind, end) = (call(client, &[b"TYPE", key]).text(), call(client, &[b"PEXPIRETIME", key]).text());
    let mut all = Described { times_ms: vec![end.parse().expect("a time")], rest: vec![kind.clone()] };
    let shown = |value: &Value| match value {
        Value::Bulk(bytes) => bytes.escape_ascii().to_string(),
        other => panic!("{other:?} is no string"),
    };
    match kind.as_str() {
        "string" => all.rest.push(shown(&call(client, &[b"GET", key]))),
        "list" => all.rest.extend(items(call(client, &[b"LRANGE", key, b"0", b"-1"])).iter().map(shown)),
        "set" => all.rest.extend(items(call(client, &[b"SMEMBERS", key])).iter().map(shown)),
        "hash" => all.rest.extend(items(call(client, &[b"HGETALL", key])).chunks(2).map(|it| format!("{it:?}"))),
        "zset" => {
            let pairs = items(call(client, &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]));
            all.rest.extend(pairs.chunks(2).map(|it| format!("{:?} {:?}", it[0], it[1].text().parse::<f64>())));
        }
        _ => all.add_stream_fields(call(client, &[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"])),
    }
    all.times_ms.extend(field_times(client, "HPEXPIRETIME", key));
    if matches!(kind.as_str(), "set" | "hash") {
        all.rest.sort();
    }
    all
}

fn contents(mut client: Client) -> BTreeMap<String, Described> {
    let mut all = BTreeMap::new();
    for database in 0..16 {
        send(&mut client, &format!("SELECT {database}"));
        for key in items(call(&mut client, &[b"KEYS", b"*"])) {
            let Value::Bulk(key) = key else { panic!("{key:?} is no key") };
            all.insert(format!("{database} {}", key.escape_ascii()), describe(&mut client, &key));
        }
    }
    all
}

/// Waits until no key or field is left that expires within ten seconds.
pub(crate) fn await_expiry(mut client: Client) {
    for database in 0..16 {
        send(&mut client, &format!("SELECT {database}"));
        for key in items(call(&mut client, &[b"KEYS", b"*"])) {
            let Value::Bulk(key) = key else { panic!("{key:?} is no key") };
            wait_until("a key expires", || {
                let mut left_ms = field_times(&mut client, "HPTTL", &key);
                left_ms.push(call(&mut client, &[b"PTTL", &key]).text().parse().expect("a time"));
                // Redis keeps a hash whose fields have all expired for a moment.
                let is_empty = try_call(&mut client, &[b"HKEYS", &key]) == Value::List(Vec::new());
                let lingers = is_empty && call(&mut client, &[b"EXISTS", &key]) == Value::Integer(1);
                (!lingers && !left_ms.iter().any(|ms| (0..10_000).contains(ms))).then_some(())
            });
        }
    }
}

/// Asserts that two servers have the same keys, values and TTLs.
#[track_caller]
pub(crate) fn assert_equal(left: Client, right: Client) {
    let (left, right) = (contents(left), contents(right));
    assert_eq!(left.keys().collect::<Vec<_>>(), right.keys().collect::<Vec<_>>());
    for ((key, left), right) in left.iter().zip(right.values()) {
        assert_eq!(left.rest.iter().zip(&right.rest).find(|(a, b)| a != b), None, "{key}");
        assert_eq!(left.rest.len(), right.rest.len(), "{key}");
        assert_eq!(left.times_ms.iter().zip(&right.times_ms).find(|(a, b)| a.abs_diff(**b) > 10_000), None, "{key}");
    }
}
