//! Runs random commands on this project's keyspace and on a real Redis, and compares the replies.

use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use leasekv_server::redis::database::with_prefix;
use leasekv_server::redis::keyspace::clock::OUTCOME_VERSION;
use leasekv_server::redis::transaction::{EXEC_READS, EXEC_WRITES};
use leasekv_server::redis::{Keyspace, Kind, Protocol, Reply, answer_command, look_up, pack};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use super::replies::{show, split};
use super::server::Redis;
use super::setting::{Connection, Setting, Way, Words, spec};

const SEQUENCES: u64 = 2000;
const COMMANDS: usize = 40;

/// Templates for random commands. Each capital letter is replaced by a random argument:
///
/// - K is a key, V a value, N a number, F a decimal number, P a pattern and O an option.
/// - S is a time to live in seconds, and M one in milliseconds.
/// - A is an expiry time in seconds since 1970, and B one in milliseconds.
///
/// Every expiry time is in the past or far in the future, so a key expires either at once or after the test.
const TEMPLATES: [&str; 82] = [
    "get K",
    "get K",
    "get K",
    "set K V",
    "set K V",
    "set K N",
    "set K V O",
    "set K V O O",
    "set K V ex S",
    "set K V px M O",
    "set K V exat A",
    "set K V pxat B",
    "set K V O ex S O",
    "set K V keepttl",
    "set K V get",
    "set K V xx get",
    "set K V nx get",
    "getset K V",
    "setnx K V",
    "setex K S V",
    "psetex K M V",
    "mget K K K",
    "mset K V K V",
    "mset K V K",
    "msetnx K V K N",
    "getdel K",
    "getex K",
    "getex K ex S",
    "getex K px M",
    "getex K exat A",
    "getex K pxat B",
    "getex K persist",
    "getex K O S O S",
    "getrange K N N",
    "substr K N N",
    "setrange K N V",
    "incrbyfloat K F",
    "incrbyfloat K F",
    "strlen K",
    "append K V",
    "append K N",
    "incr K",
    "decr K",
    "incrby K N",
    "decrby K N",
    "del K K",
    "unlink K",
    "exists K K K",
    "type K",
    "expire K S",
    "expire K S O",
    "pexpire K M",
    "pexpire K M O O",
    "expireat K A",
    "pexpireat K B O",
    "ttl K",
    "ttl K",
    "pttl K",
    "persist K",
    "expiretime K",
    "pexpiretime K",
    "rename K K",
    "renamenx K K",
    "randomkey",
    "touch K K",
    "keys P",
    "scan 0 count 10000",
    "scan 0 count 10000 match P",
    "scan 0 type V count 10000",
    "scan V O N",
    "dbsize",
    "flushall",
    "flushdb O",
    "rpush K V",
    "rpush K V N V",
    "lrange K N N",
    "lrange K 0 -1",
    "llen K",
    "command getkeys mset K V K V",
    "command getkeys rename K K",
    "set K F",
    "zqxj K V",
];

fn words(kind: char) -> &'static [&'static str] {
    match kind {
        'K' => &["a", "b", "c", "{a}d", "a\r\n", "", "\0"],
        'V' => &["", "x", "0", "10", "string", "list", "a\0b\r\n", " 1", "01", "+1", "-0", "1.5", "OK"],
        'N' => {
            &["0", "1", "-1", "2", "-3", "9223372036854775807", "-9223372036854775808", "9223372036854775808", "x", ""]
        }
        'F' => {
            &["0.1", "-0.25", "1e3", "5.0e-3", "1e-20", "3.", ".5", "+2", "3.0", "inf", "-inf", "nan", "x", "", " 1"]
        }
        'S' => &["100", "5000", "0", "-1", "9223372036854775", "9223372036854776", "-9223372036854776", "x"],
        'M' => &["100000", "5000000", "0", "-1", "9223372036854775807", "x"],
        'A' => &["4102444800", "4102444801", "0", "-5", "1", "9223372036854775", "9223372036854776", "x"],
        'B' => &["4102444800000", "4102444800001", "0", "-5", "1", "9223372036854775807", "x"],
        'P' => &["*", "a*", "?", "[a-b]", "[^a]*", "\\{*", "*\n", ""],
        'O' => &[
            "nx", "XX", "gt", "Lt", "get", "keepttl", "ex", "PX", "exat", "sync", "async", "match", "type", "persist",
            "zqxj",
        ],
        _ => &[],
    }
}

/// Returns a random command, most likely a valid one.
pub(crate) fn command(rng: &mut Xoshiro256PlusPlus) -> Vec<Vec<u8>> {
    let template = TEMPLATES.choose(rng).expect("one").split(' ');
    let mut command: Vec<Vec<u8>> = template
        .map(|word| {
            let kind = word.chars().next().expect("no word is empty");
            words(kind).choose(rng).unwrap_or(&word).as_bytes().to_vec()
        })
        .collect();
    let at = rng.random_range(0..=command.len());
    match rng.random_range(0..30) {
        0 if at > 0 && at < command.len() => {
            command.remove(at);
        }
        1 => command.push(b"nx".to_vec()),
        2 => command[0].make_ascii_uppercase(),
        3 => command[0] = vec![b'\xc3'; 200],
        _ => {}
    }
    command
}

pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("after 1970").as_millis() as u64
}

/// Runs commands on both a real Redis and this project's keyspace, so that the replies can be compared.
pub(crate) struct Both {
    pub(super) redis: Connection,
}

impl Both {
    /// Begins with plain requests in database 0.
    pub(crate) fn new(redis: &Redis, protocol: Protocol) -> Both {
        Both { redis: Connection::open(redis.address(), Setting { protocol, ..Setting::of(0) }) }
    }

    /// Switches to a setting, and empties Redis.
    pub(super) fn begin(&mut self, setting: Setting) {
        self.redis.switch(setting);
        self.redis.exchange(&parse_commands(&["flushall"]));
    }

    /// Sends commands to Redis, and returns all replies.
    pub(crate) fn theirs(&mut self, commands: &[Vec<Vec<u8>>]) -> Vec<u8> {
        self.redis.run(commands).concat()
    }

    /// Runs a command on this project's keyspace, and returns the reply.
    pub(crate) fn ours(&self, keyspace: &mut Keyspace, command: &[Vec<u8>]) -> Vec<u8> {
        self.ours_once(keyspace, command, None)
    }

    /// Like [`ours`](Self::ours). With a token, a write gets the prefix `ONCE token`.
    pub(super) fn ours_once(&self, keyspace: &mut Keyspace, command: &[Vec<u8>], token: Option<usize>) -> Vec<u8> {
        let setting = self.redis.setting;
        let mut request = setting.request(command);
        if let Some(token) = token.filter(|_| spec(command).is_some_and(|it| it.kind == Kind::Write)) {
            request.splice(..0, ["once".into(), token.to_string().into()]);
        }
        if setting.way_of(command) == Way::Transaction {
            let reply = self.our_transaction(keyspace, &[request]);
            return reply.strip_prefix(b"*1\r\n").unwrap_or_else(|| panic!("{setting:?}: {}", show(&reply))).to_vec();
        }
        let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        let prefixed = with_prefix(setting.database, &args);
        let mut answer = Vec::new();
        let mut reply = Reply::new(setting.protocol, &mut answer);
        match look_up(&args) {
            Err(error) => reply.error(&error),
            Ok(spec) if spec.kind == Kind::Connection => answer_command(spec, &args, &mut reply),
            Ok(spec) if spec.kind == Kind::Read => keyspace.read(spec, &prefixed, keyspace.time_ms(), &mut reply),
            Ok(spec) => keyspace.write(spec, &prefixed, &mut reply),
        }
        answer
    }

    /// Returns the reply to `EXEC`.
    fn our_transaction(&self, keyspace: &mut Keyspace, requests: &[Words]) -> Vec<u8> {
        let (mut packed, mut answer) = (Vec::new(), Vec::new());
        for request in requests {
            let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
            pack(&with_prefix(self.redis.setting.database, &args), &mut packed);
        }
        let mut reply = Reply::new(self.redis.setting.protocol, &mut answer);
        match requests.iter().all(|request| spec(request).is_some_and(|it| it.kind == Kind::Read)) {
            true => keyspace.read(&EXEC_READS, &[b"exec", &packed], keyspace.time_ms(), &mut reply),
            false => keyspace.write(&EXEC_WRITES, &[b"exec", &packed], &mut reply),
        }
        answer
    }
}

/// An empty keyspace of the first or the latest log version, which run transactions differently.
fn first_or_latest(setting: Setting) -> Keyspace {
    let is_first = setting.way != Way::Script && setting.seed.is_multiple_of(3);
    let mut keyspace = if is_first { Keyspace::new(setting.seed) } else { Keyspace::latest(setting.seed) };
    keyspace.set_time(now_ms());
    keyspace
}

/// An empty keyspace of the last log version that reports Redis 7.0.
pub(crate) fn before_7_4(seed: u64) -> Keyspace {
    let mut keyspace = Keyspace::new(seed);
    let mut clock = keyspace.clock();
    clock.upgrade_to(OUTCOME_VERSION);
    keyspace.set_clock(clock);
    keyspace
}

pub(crate) fn format_commands(commands: &[Vec<Vec<u8>>]) -> String {
    let mut text = String::new();
    for command in commands {
        for word in command {
            write!(text, "{:?} ", String::from_utf8_lossy(word)).expect("it takes anything");
        }
        text.push('\n');
    }
    text
}

pub(crate) fn compare(protocol: Protocol) {
    let redis = Redis::start();
    let mut both = Both::new(&redis, protocol);
    for seed in 0..SEQUENCES {
        let (mut rng, setting) = (Xoshiro256PlusPlus::seed_from_u64(seed), Setting { protocol, ..Setting::of(seed) });
        let commands: Vec<Words> = (0..COMMANDS).map(|_| command(&mut rng)).collect();
        both.begin(setting);
        let mut keyspace = first_or_latest(setting);
        let answers = both.redis.run(&commands);
        let elapsed_ms = now_ms() - keyspace.time_ms();
        for (number, (command, theirs)) in commands.iter().zip(&answers).enumerate() {
            let ours = both.ours(&mut keyspace, command);
            assert!(
                ours == *theirs || same_but_for_time_and_order(command, &ours, theirs, elapsed_ms),
                "{setting:?}: we answer {} and Redis {} after\n{}",
                show(&ours),
                show(theirs),
                format_commands(&commands[..=number])
            );
        }
    }
}

/// Compares the replies to random transactions, which may consist of scripts.
pub(crate) fn compare_transactions() {
    const TRANSACTIONS: usize = 8;
    let redis = Redis::start();
    let mut both = Both::new(&redis, Protocol::Resp2);
    for seed in 0..SEQUENCES {
        let (mut rng, setting) = (Xoshiro256PlusPlus::seed_from_u64(seed), Setting::of(seed));
        both.begin(setting);
        let mut keyspace = first_or_latest(setting);
        for _ in 0..TRANSACTIONS {
            let count = rng.random_range(0..10);
            let mut commands: Vec<Words> = (0..count).map(|_| command(&mut rng)).collect();
            // Leave out commands that cannot be queued in a transaction. The module `connections` tests how the server
            // refuses them.
            commands.retain(|command| spec(command).is_some_and(|spec| spec.kind != Kind::Connection));
            let requests = Vec::from_iter(commands.iter().map(|command| setting.request(command)));
            let all = [&parse_commands(&["multi"]), &requests[..], &parse_commands(&["exec"])].concat();
            let (their_head, theirs) = split(&both.redis.exchange(&all).pop().expect("a reply"));
            let elapsed_ms = now_ms() - keyspace.time_ms();
            let (our_head, ours) = split(&both.our_transaction(&mut keyspace, &requests));
            assert_eq!((show(&our_head), ours.len()), (show(&their_head), commands.len()), "{setting:?}");
            for ((command, ours), theirs) in commands.iter().zip(&ours).zip(&theirs) {
                assert!(
                    ours == theirs || same_but_for_time_and_order(command, ours, theirs, elapsed_ms),
                    "{setting:?}: we answer {} and Redis {} to {}in\n{}",
                    show(ours),
                    show(theirs),
                    format_commands(std::slice::from_ref(command)),
                    format_commands(&commands)
                );
            }
        }
    }
}

/// Compares our reply with Redis' reply. Ignores the order of keys, small differences in expiry times, and the results
/// of `RANDOMKEY` and `DBSIZE`.
///
/// `elapsed_ms` is the time from setting our keyspace's clock until Redis' replies had arrived.
fn same_but_for_time_and_order(command: &[Vec<u8>], ours: &[u8], theirs: &[u8], elapsed_ms: u64) -> bool {
    let (Some(spec), Ok(Some((ours, _))), Ok(Some((theirs, _)))) = (spec(command), decode(ours), decode(theirs)) else {
        return false;
    };
    match (spec.name, ours, theirs) {
        // Our clock stands still during the test while Redis' clock runs, so Redis' TTL may be up to `elapsed_ms`
        // lower.
        ("pttl", OwnedFrame::Integer(ours), OwnedFrame::Integer(theirs)) => {
            ours > 0 && (0..=elapsed_ms as i64).contains(&(ours - theirs))
        }
        ("ttl", OwnedFrame::Integer(ours), OwnedFrame::Integer(theirs)) => {
            ours > 0 && (0..=elapsed_ms as i64 / 1000 + 1).contains(&(ours - theirs))
        }
        ("pexpiretime", OwnedFrame::Integer(ours), OwnedFrame::Integer(theirs)) => {
            ours > 0 && (0..=elapsed_ms as i64).contains(&(theirs - ours))
        }
        ("expiretime", OwnedFrame::Integer(ours), OwnedFrame::Integer(theirs)) => {
            ours > 0 && (0..=elapsed_ms as i64 / 1000 + 1).contains(&(theirs - ours))
        }
        ("randomkey", OwnedFrame::BulkString(_), OwnedFrame::BulkString(_)) => true,
        ("dbsize", OwnedFrame::Integer(_), OwnedFrame::Integer(_)) => true,
        ("keys", OwnedFrame::Array(ours), OwnedFrame::Array(theirs)) => sorted(ours) == sorted(theirs),
        // Our SCAN cursors differ from Redis' cursors. So replies can be compared only for cursor 0.
        ("scan", ..) if command[1] != b"0" => true,
        ("scan", OwnedFrame::Array(ours), OwnedFrame::Array(theirs)) => scan_parts(ours) == scan_parts(theirs),
        _ => false,
    }
}

fn sorted(frames: Vec<OwnedFrame>) -> Vec<String> {
    let mut texts: Vec<String> = frames.iter().map(|frame| format!("{frame:?}")).collect();
    texts.sort();
    texts
}

/// Splits a SCAN reply into its cursor and its keys, and sorts the keys.
fn scan_parts(frames: Vec<OwnedFrame>) -> Vec<Vec<String>> {
    let part = |frame| match frame {
        OwnedFrame::Array(keys) => sorted(keys),
        other => vec![format!("{other:?}")],
    };
    frames.into_iter().map(part).collect()
}

pub(crate) fn parse_commands(lines: &[&str]) -> Vec<Vec<Vec<u8>>> {
    let words = |line: &&str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
    lines.iter().map(words).collect()
}

fn assert_same(both: &mut Both, commands: &[Vec<Vec<u8>>]) {
    let mut keyspace = Keyspace::new(0);
    for command in commands {
        let ours = both.ours(&mut keyspace, command);
        let theirs = both.theirs(std::slice::from_ref(command));
        let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(3000)]).into_owned();
        assert_eq!(text(&ours), text(&theirs), "{}", text(&command.join(&b' ')));
    }
}

/// Compares our replies to `COMMAND INFO` and similar requests with Redis' replies. Skips container commands such as
/// `CLIENT`. Also skips `SET` and `GETEX`, because Redis adds notes to their key specifications.
pub(crate) fn compare_command_info() {
    let redis = Redis::start();
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut both = Both::new(&redis, protocol);
        let names = "append decr decrby get getdel getrange getset incr incrby incrbyfloat mget mset msetnx psetex setex setnx setrange strlen substr llen lrange rpush \
            del dbsize exists expire expireat expiretime flushall flushdb keys persist pexpire pexpireat pexpiretime pttl randomkey rename renamenx scan touch ttl type unlink asking auth \
            client|getname client|id client|info client|list client|setname cluster|info cluster|keyslot cluster|myid \
            cluster|nodes cluster|shards cluster|slots evalsha evalsha_ro script|exists script|flush script|kill script|load command|count command|docs command|getkeys command|info command|list \
            config|get discard echo exec hello info multi ping psubscribe punsubscribe quit readonly readwrite role select shutdown \
            client|kill client|help latency|latest latency|reset slowlog|get slowlog|len xinfo|help wait \
            subscribe time unsubscribe unwatch watch function|delete function|flush function|kill function|list \
            function|load function|stats";
        for name in names.split_whitespace() {
            assert_same(&mut both, &parse_commands(&[&format!("COMMAND INFO {name} zqxj")]));
        }
        assert_same(
            &mut both,
            &parse_commands(&[
                "command getkeys get",
                "command getkeys get a",
                "command getkeys get a b",
                "command getkeys dbsize a",
                "command getkeys zqxj a b",
                "command getkeys del a b c",
                "command getkeys renamenx a b",
                "command getkeys bitop and a b c",
                "command getkeys copy a b db 1",
                "command getkeys object encoding a",
                "command getkeys sort a by store get store limit 0 1",
                "command getkeys sort a store b alpha store c",
                "command getkeys sort_ro a store b",
                "command getkeys eval x 2 a b c",
                "command getkeys eval x 0 a",
                "command getkeys evalsha x 3 a",
                "command getkeys evalsha_ro x y a",
                "command zqxj",
                "command count a",
                "command docs zqxj",
                "command list filterby zqxj a",
                "command list filterby pattern getd*",
            ]),
        );
    }
}

/// Checks that INCRBYFLOAT gives the same results as in Redis, for random decimal numbers.
pub(crate) fn compare_sums() {
    const SUMS: usize = 200_000;
    let redis = Redis::start();
    let mut both = Both::new(&redis, Protocol::Resp2);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut keyspace = Keyspace::new(0);
    for _ in 0..SUMS / 1000 {
        let pairs = (0..1000).map(|_| (decimal(&mut rng), decimal(&mut rng)));
        let pairs: Vec<_> = pairs.collect();
        let commands: Vec<_> = (pairs.iter())
            .flat_map(|(a, b)| parse_commands(&[&format!("set a {a}"), &format!("incrbyfloat a {b}")]))
            .collect();
        let answers = both.theirs(&commands);
        let mut theirs = &answers[..];
        for command in &commands {
            let ours = both.ours(&mut keyspace, command);
            assert!(
                theirs.starts_with(&ours),
                "we answer {:?} and Redis {:?} after {pairs:?}",
                String::from_utf8_lossy(&ours),
                String::from_utf8_lossy(&theirs[..theirs.len().min(60)]),
            );
            theirs = &theirs[ours.len()..];
        }
        assert_eq!(theirs, b"");
    }
}

/// A random decimal number in one of the forms that programs send.
fn decimal(rng: &mut Xoshiro256PlusPlus) -> String {
    let sign = ["", "-"].choose(rng).expect("one");
    let digits = |rng: &mut Xoshiro256PlusPlus, most| {
        let count = rng.random_range(1..=most);
        let digits = (0..count).map(|_| char::from(rng.random_range(b'0'..=b'9')));
        digits.collect::<String>()
    };
    let text = match rng.random_range(0..7) {
        0 => digits(rng, 30),
        1 => format!("{}.{}", digits(rng, 5), digits(rng, 2)),
        2 => format!("{}.{}", digits(rng, 20), digits(rng, 30)),
        3 => rng.random::<f64>().to_string(),
        4 => format!("{:e}", f64::from_bits(rng.random::<u64>() >> 1) / 4.0),
        5 => format!("{}e{}", digits(rng, 20), rng.random_range(-40..40)),
        // Provoke rounding ties. INCRBYFLOAT rounds to 17 decimal places, and an odd number divided by 2^18 has exactly
        // 18 places, the last of which is a 5.
        _ => (f64::from(rng.random::<u16>()) / f64::from(1 << 18)).to_string(),
    };
    format!("{sign}{text}")
}

/// Checks that we enforce the maximum string length as Redis does. The test's Redis is set to our limit of 16 MiB.
pub(crate) fn compare_limits() {
    let redis = Redis::start();
    let mut both = Both::new(&redis, Protocol::Resp2);
    let half = vec![b'x'; 8 * 1024 * 1024];
    let append = vec![b"append".to_vec(), b"a".to_vec(), half];
    let one = vec![b"append".to_vec(), b"a".to_vec(), b"x".to_vec()];
    assert_same(&mut both, &[append.clone(), append.clone(), one, append]);
    assert_same(
        &mut both,
        &parse_commands(&[
            "setrange b 16777215 x",
            "setrange b 16777216 x",
            "setrange b 16777215 xy",
            "setrange b 9223372036854775807 x",
            "strlen b",
            "getrange b 16777210 -1",
            "setrange c 16777216 x",
            "exists c",
        ]),
    );
    let too_long = b"*1\r\n$16777217\r\n";
    assert_eq!(redis.answers(too_long), b"-ERR Protocol error: invalid bulk length\r\n");
}
