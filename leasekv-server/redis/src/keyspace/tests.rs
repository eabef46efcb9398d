//! Tests of sequences of commands. The replies to single commands are compared with a real Redis in `tests/redis`.

use proptest::prelude::*;

use super::*;
use crate::database::split_prefix;
use crate::transaction::{EXEC_READS, EXEC_WRITES};
use crate::{Protocol, find, find_write, look_up, pack};

/// Runs a command as if it came from a log entry. Returns the reply, with spaces in place of line ends.
pub(super) fn run(keyspace: &mut Keyspace, line: &str) -> String {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let mut bytes = Vec::new();
    let mut reply = Reply::new(Protocol::Resp3, &mut bytes);
    let words = split_prefix(&args).1;
    let spec = find_write(words[0]).unwrap_or_else(|| look_up(words).expect("a command"));
    keyspace.write(spec, &args, &mut reply);
    let reply = String::from_utf8_lossy(&bytes).replace("\r\n", " ");
    reply.trim_end().to_owned()
}

/// Encodes a transaction as a single `exec` command, which contains `commands` and the preceding `watch` requests.
pub(super) fn exec(commands: &[&str], watches: &[&str]) -> String {
    let packed = |lines: &[&str]| {
        let mut bytes = Vec::new();
        for line in lines {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            pack(&args, &mut bytes);
        }
        String::from_utf8(bytes).expect("short words")
    };
    format!("exec {} {}", packed(commands), packed(watches))
}

/// Creates a keyspace with its clock at 1,000 s, and runs commands on it.
fn keyspace_after(lines: &[&str]) -> Keyspace {
    let mut keyspace = Keyspace::new(1);
    keyspace.set_time(1_000_000);
    for line in lines {
        let reply = run(&mut keyspace, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    keyspace
}

pub(super) fn check(keyspace: &Keyspace) {
    keyspace.replicated.databases.all().for_each(|(_, items)| items.check());
}

/// The encoded snapshot of a keyspace, in chunks of up to `max_bytes`. Data that is larger and cannot be split, such as
/// a long string, gets a chunk of its own.
pub(super) fn snapshot_chunks(keyspace: &Keyspace, max_bytes: usize) -> Vec<Vec<u8>> {
    let frozen = keyspace.freeze();
    let (mut parts, mut next) = (Vec::new(), 0);
    while next < frozen.end_number() {
        let (part, end) = frozen.encode_chunk(next, max_bytes);
        assert!(end > next, "a part has an item at least");
        parts.push(part);
        next = end;
    }
    parts
}

pub(super) fn restore(parts: &[Vec<u8>]) -> Result<Keyspace, String> {
    let mut keyspace = Keyspace::new(0);
    parts.iter().try_for_each(|part| keyspace.load_chunk(part))?;
    Ok(keyspace)
}

#[test]
fn a_key_ends_when_the_log_says_that_it_is_so_late() {
    let mut keyspace = keyspace_after(&["set a 1 ex 10", "rpush b x", "pexpire b 10001", "set c 1"]);
    assert_eq!(keyspace.next_expiry_ms(), Some(1_010_000));
    keyspace.set_time(1_009_999);
    assert_eq!(run(&mut keyspace, "get a"), "$1 1");
    assert_eq!(run(&mut keyspace, "pttl a"), ":1");
    keyspace.set_time(1_010_000);
    assert_eq!(run(&mut keyspace, "mget a c"), "*2 _ $1 1");
    assert_eq!(run(&mut keyspace, "ttl b"), ":0");
    keyspace.set_time(1_000_000);
    assert_eq!(keyspace.time_ms(), 1_010_000, "time never falls");
    keyspace.set_time(1_010_001);
    assert_eq!((keyspace.len(), keyspace.next_expiry_ms()), (1, None));
}

#[test]
fn a_read_has_to_wait_for_the_log_if_its_key_has_ended_since_the_last_write() {
    let keyspace = keyspace_after(&["set a 1 px 10", "set b 1", "set c 1 px 20"]);
    let is_due = |line: &str, now_ms| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        keyspace.read_needs_entry(look_up(&args).expect("a command"), &args, now_ms)
    };
    assert!(!is_due("get a", 1_000_009));
    assert!(is_due("get a", 1_000_010));
    assert!(!is_due("mget b c", 1_000_010));
    assert!(is_due("mget b c", 1_000_020));
    for reads_all in ["keys *", "scan 0", "dbsize", "sort list by *", "sort_ro list get *"] {
        assert!(!is_due(reads_all, 1_000_009));
        assert!(is_due(reads_all, 1_000_010));
    }
    let mut packed = Vec::new();
    pack(&[b"get", b"a"], &mut packed);
    let is_due = |now_ms| keyspace.read_needs_entry(&EXEC_READS, &[b"exec", &packed], now_ms);
    assert!(!is_due(1_000_009));
    assert!(is_due(1_000_010));
}

/// If a transaction writes a long value and then reads it back, the estimated size of the reply must include that
/// value.
#[test]
fn the_reply_to_a_transaction_counts_what_it_writes_itself() {
    let keyspace = keyspace_after(&[&format!("set a {}", "x".repeat(5_000))]);
    let long = [b'y'; 9_000];
    let expected = |commands: &[&[&[u8]]]| {
        let mut packed = Vec::new();
        commands.iter().for_each(|args| pack(args, &mut packed));
        keyspace.reply_bytes(&EXEC_WRITES, &[b"exec", &packed])
    };
    assert!((5_000..6_000).contains(&expected(&[&[b"get", b"a"], &[b"incr", b"n"]])));
    let get: &[&[u8]] = &[b"get", b"b"];
    assert!((18_000..19_000).contains(&expected(&[get, &[b"set", b"b", &long], get, get])));
}

/// Following a client's nested transactions would overflow the stack.
#[test]
fn estimates_do_not_look_into_an_exec_inside_once() {
    let (keyspace, mut packed) = (keyspace_after(&["set a x"]), Vec::new());
    pack(&[b"setrange", b"a", b"5000", b"x"], &mut packed);
    pack(&[b"get", b"a"], &mut packed);
    let sizes = |spec, args: &[&[u8]]| {
        [keyspace.reply_bytes(spec, args), keyspace.value_bytes(spec, args), super::padding_bytes(spec, args)]
    };
    assert_eq!(sizes(&EXEC_WRITES, &[b"exec", &packed]), [5_000; 3]);
    assert_eq!(sizes(find(b"once").expect("a command"), &[b"once", b"token", b"exec", &packed]), [0; 3]);
}

#[test]
fn writes_that_return_or_hash_the_old_value_have_long_replies() {
    let keyspace = keyspace_after(&[&format!("set a {}", "x".repeat(5_000))]);
    for (line, is_long) in [
        ("getdel a", true),
        ("getset a b", true),
        ("set a b NX GET", true),
        ("once token set a b get", true),
        ("set a b ifdeq 0", true),
        ("delex a ifdne 0", true),
        ("delex a ifeq b", false),
        ("increx a", false),
        ("set a get", false),
        ("set get b", false),
    ] {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let spec = find(args[0]).expect("a command");
        assert_eq!(spec.returns_values(&args), is_long, "{line}");
        assert_eq!(keyspace.reply_bytes(spec, &args) >= 5_000, is_long, "{line}");
    }
}

#[test]
fn many_keys_that_end_at_once_are_removed_in_steps_and_not_seen_meanwhile() {
    let mut keyspace = keyspace_after(&[]);
    for number in 0..2_500 {
        run(&mut keyspace, &format!("psetex {number} 5 x"));
    }
    keyspace.set_time(1_000_005);
    assert_eq!(keyspace.len(), 1_500);
    assert_eq!(keyspace.next_expiry_ms(), Some(1_000_005));
    assert_eq!(run(&mut keyspace, "keys *"), "*0");
    keyspace.set_time(1_000_005);
    assert_eq!(run(&mut keyspace, "set a 1"), "+OK");
    assert_eq!(keyspace.len(), 499, "a write removes two");
    keyspace.set_time(1_000_005);
    assert_eq!((keyspace.len(), keyspace.next_expiry_ms()), (1, None));
}

#[test]
fn set_compares_only_if_asked() {
    let mut keyspace = keyspace_after(&["set a 1 ex 10", "rpush l x"]);
    assert_eq!(run(&mut keyspace, "set a 2 ifeq 3"), "_");
    assert_eq!(run(&mut keyspace, "set a 2 ifeq 1 keepttl"), "+OK");
    assert_eq!(run(&mut keyspace, "set a 3 get ifeq 2"), "$1 2");
    assert_eq!(run(&mut keyspace, "mget a b"), "*2 $1 3 _");
    assert_eq!(run(&mut keyspace, "set b 1 ifeq 1"), "_");
    assert!(run(&mut keyspace, "set l 1 ifeq x").starts_with("-WRONGTYPE "));
    for line in ["set a 1 ifeq", "set a 1 ifeq 1 nx", "set a 1 xx ifeq 1"] {
        assert_eq!(run(&mut keyspace, line), "-ERR syntax error");
    }
}

#[test]
fn delifeq_deletes_only_an_equal_string() {
    let mut keyspace = of_version(clock::OUTCOME_VERSION);
    let lines = ["set a 1", "delifeq a 2", "delifeq a 1", "delifeq a 1", "rpush a 1"];
    assert_eq!(lines.map(|line| run(&mut keyspace, line)), ["+OK", ":0", ":1", ":0", ":1"]);
    assert!(run(&mut keyspace, "delifeq a 1").starts_with("-WRONGTYPE"));
}

#[test]
fn a_key_takes_its_expiry_time_to_another_database_and_wakes_clients_there() {
    let mut keyspace = of_version(clock::OUTCOME_VERSION);
    for line in ["rpush a 1", "pexpire a 10", "copy a b db 1", "move a 2", "#1 sort b store c"] {
        assert_eq!(run(&mut keyspace, line), ":1", "{line}");
    }
    let changed: Vec<_> = keyspace.changed_keys().flatten().map(|(key, _)| key).collect();
    let hash = |key| keyspace.replicated.databases.get(0).hash(key);
    assert_eq!(changed, [(0, hash(b"a")), (1, hash(b"b")), (1, hash(b"c")), (2, hash(b"a"))]);
    let lines = ["pttl a", "#1 pttl b", "#1 pttl c", "#2 pttl a"];
    assert_eq!(lines.map(|line| run(&mut keyspace, line)), [":-2", ":10", ":-1", ":10"]);
    check(&keyspace);
}

#[test]
fn old_entries_give_the_results_of_their_time() {
    let results = |version| {
        let mut keyspace = of_version(version);
        for number in 1..=60 {
            run(&mut keyspace, &format!("xadd x {number} a {}", "v".repeat(1000)));
            run(&mut keyspace, &format!("sadd s member-{number}"));
        }
        [
            run(&mut keyspace, "xtrim x maxlen ~ 50"),
            eval(&mut keyspace, "return redis.call('xtrim', KEYS[1], 'maxlen', '~', 50)", "x", ""),
            eval(&mut keyspace, "return #redis.call('sscan', KEYS[1], 0)[2]", "s", ""),
            eval(&mut keyspace, "return redis.pcall('getbit', KEYS[1], 0)", "k", ""),
        ]
        .map(|reply| reply.trim_end().to_owned())
    };
    assert_eq!(results(4), [":0", ":0", ":60", "-ERR Unknown Redis command called from script"]);
    assert_eq!(results(5), [":0", ":8", ":10", ":0"]);
}

#[test]
fn a_command_runs_once_for_a_token() {
    let mut keyspace = keyspace_after(&["once t1 incr a", "once t1 incr a", "once t2 incr a"]);
    assert_eq!(run(&mut keyspace, "get a"), "$1 2");
    assert_eq!(run(&mut keyspace, "once t3 rpush a x"), run(&mut keyspace, "rpush a x"));
    run(&mut keyspace, "flushall");
    assert_eq!(run(&mut keyspace, "once t1 incr a"), ":1", "as before");
    let mut keyspace = restore(&snapshot_chunks(&keyspace, 100)).expect("a keyspace");
    assert_eq!(run(&mut keyspace, "once t2 incr a"), ":2", "known from a snapshot, too");
    assert_eq!(keyspace.len(), 0);
    assert_eq!(run(&mut keyspace, "once t4 get a"), "-ERR ONCE runs writes, and 'get' is none");
    assert_eq!(run(&mut keyspace, "once t4 set a"), "-ERR wrong number of arguments for 'set' command");
}

#[test]
fn null_is_repeated_in_the_protocol_of_who_asks() {
    let mut keyspace = keyspace_after(&["once t set a 1 xx"]);
    let args: [&[u8]; 6] = [b"once", b"t", b"set", b"a", b"1", b"xx"];
    let mut bytes = Vec::new();
    let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
    keyspace.write(look_up(&args).expect("a command"), &args, &mut reply);
    assert_eq!(bytes, b"$-1\r\n");
}

/// Each case runs a command between `WATCH a` and `EXEC`, and checks whether the transaction is aborted.
#[test]
fn a_transaction_is_run_unless_a_watched_key_has_changed() {
    const WATCH: &str = "watch a 12345678";
    let exec = exec(&["incr n"], &[WATCH]);
    let is_run = |line: &str| {
        let mut keyspace = keyspace_after(&["set a 1", "set b 1", "rpush l x", WATCH]);
        run(&mut keyspace, line);
        let reply = run(&mut keyspace, &exec);
        assert!(["*1 :1", "_"].contains(&&*reply), "{line}: {reply}");
        assert_eq!(run(&mut keyspace, &exec), "_", "the watch has ended");
        reply != "_"
    };
    for change in [
        "set a 1",
        "append a ",
        "pexpire a 5",
        "expire a 0",
        "del b a",
        "rename a c",
        "rename b a",
        "getdel a",
        "flushall",
        "once t incr a",
    ] {
        assert!(!is_run(change), "{change}");
    }
    for other in [
        "get a",
        "set a 1 nx",
        "setnx a 1",
        "msetnx c 1 a 1",
        "rpush a x",
        "persist a",
        "getex a persist",
        "setrange a 0 ",
        "rename a a",
        "set b 2",
        "#1 set a 2",
        "#1 flushdb",
        "watch a 87654321",
    ] {
        assert!(is_run(other), "{other}");
    }
}

#[test]
fn the_end_of_a_watched_key_is_a_change_and_the_removal_of_an_ended_one_is_none() {
    const WATCH: &str = "watch a 12345678";
    let exec = exec(&["incr n"], &[WATCH]);
    let mut keyspace = keyspace_after(&["set a 1 px 5", WATCH]);
    keyspace.set_time(1_000_004);
    assert_eq!(run(&mut keyspace, &exec), "*1 :1");
    run(&mut keyspace, WATCH);
    keyspace.set_time(1_000_005);
    assert_eq!(run(&mut keyspace, &exec), "_");

    // Watch key `a` when it has expired but is still stored. To get that state, 1,100 other keys expire just before
    // `a`: one call of `set_time` removes only the first 1,000.
    let mut keyspace = keyspace_after(&[]);
    for number in 0..1_100 {
        run(&mut keyspace, &format!("psetex {number} 5 x"));
    }
    run(&mut keyspace, "psetex a 6 x");
    keyspace.set_time(1_000_006);
    assert_eq!(keyspace.len(), 101);
    run(&mut keyspace, WATCH);
    keyspace.set_time(1_000_007);
    assert_eq!(keyspace.len(), 0);
    assert_eq!(run(&mut keyspace, &exec), "*1 :1");
}

#[test]
fn the_keys_of_all_watches_count_in_all_databases() {
    let watches = ["watch a b 12345678", "#3 watch a 23456789"];
    let exec = exec(&["#5 incr n"], &watches);
    let is_run = |line: &str| {
        let mut keyspace = keyspace_after(&watches);
        run(&mut keyspace, line);
        run(&mut keyspace, "watch a b 34567890");
        run(&mut keyspace, &exec) != "_"
    };
    assert!(is_run("#3 set b 1") && is_run("del a"));
    assert!(!is_run("set b 1") && !is_run("#3 set a 1"));
    // The watched keys do not exist, so FLUSHALL does not change them.
    assert!(is_run("flushall"));
}

#[test]
fn too_many_watched_keys_count_as_changed() {
    let mut keyspace = keyspace_after(&["watch a 12345678"]);
    let exec = exec(&["incr n"], &["watch a 12345678"]);
    for number in 1..65_536 {
        run(&mut keyspace, &format!("watch {number} 23456789"));
    }
    assert_eq!(keyspace.freeze().end_number(), 1 + 65_536);
    let mut copy = restore(&snapshot_chunks(&keyspace, 1_000)).expect("a keyspace");
    assert_eq!(run(&mut copy, &exec), "*1 :1");
    run(&mut keyspace, "watch b 23456789");
    assert_eq!(keyspace.freeze().end_number(), 1 + 1);
    assert_eq!(run(&mut keyspace, &exec), "_");
}

#[test]
fn scan_sees_every_key_that_is_there_all_the_time() {
    let mut keyspace = keyspace_after(&[]);
    for number in 0..2_000 {
        run(&mut keyspace, &format!("set {number} x"));
    }
    let (mut cursor, mut seen, mut changes) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let reply = run(&mut keyspace, &format!("scan {cursor} count 20 match *"));
        let words: Vec<&str> = reply.split(' ').collect();
        seen.extend(words[4..].chunks(2).map(|key| key[1].to_owned()));
        cursor = words[2].to_owned();
        if cursor == "0" {
            break;
        }
        // Disturb the scan: delete a key, add new keys, and reload the keyspace from a snapshot. Only odd-numbered keys
        // are deleted, so the scan must still return all even-numbered ones.
        run(&mut keyspace, &format!("del {}", changes * 2 + 1));
        run(&mut keyspace, &format!("mset new{changes} x new{changes}{changes} x"));
        changes += 1;
        keyspace = restore(&snapshot_chunks(&keyspace, 10_000)).expect("a keyspace");
    }
    assert!(changes > 50);
    seen.sort();
    let len = seen.len();
    seen.dedup();
    assert_eq!(seen.len(), len, "none is seen twice");
    for number in (0..2_000).step_by(2) {
        assert!(seen.binary_search(&number.to_string()).is_ok(), "{number}");
    }
}

#[test]
fn a_frozen_copy_stays_as_it_was() {
    let mut keyspace = keyspace_after(&["set a 1", "rpush l x", "set b 1 ex 10"]);
    let before = snapshot_chunks(&keyspace, 1000);
    let mut frozen = keyspace.freeze();
    for line in ["set a 2", "rpush l y", "persist b", "set c 1", "flushall", "set a 3"] {
        run(&mut keyspace, line);
    }
    assert_eq!(frozen.encode_chunk(0, 1000).0, before.concat());
    while frozen.free_some() {}
    assert_eq!(run(&mut keyspace, "get a"), "$1 3");
}

#[test]
fn a_large_value_is_alone_in_its_part() {
    let large = "x".repeat(5_000);
    let keyspace = keyspace_after(&["set a 1", "set b 1", "set c 1", &format!("set d {large}")]);
    let parts = snapshot_chunks(&keyspace, 1_000);
    let large: Vec<&Vec<u8>> = parts.iter().filter(|part| part.len() > 1_000).collect();
    assert_eq!(large.len(), 1);
    assert!(large[0].starts_with(b"\x04\x01s\x00\x01d"), "{:?}", &large[0][..10]);
}

#[test]
fn what_is_wrong_with_a_snapshot_is_said() {
    let fault = |items: &[&[&[u8]]]| {
        let mut bytes = Vec::new();
        items.iter().for_each(|item| pack(item, &mut bytes));
        restore(&[bytes]).expect_err("a fault")
    };
    let (time, key): (&[&[u8]], &[&[u8]]) = (&[b"t", &[1; 8], &[0; 8]], &[b"s", b"", b"a", b"1"]);
    assert_eq!(fault(&[time, key, key]), "key \"a\" is duplicated or out of order");
    assert_eq!(fault(&[&[b"s", b"12", b"a", b"1"]]), "an expiry time that is not eight bytes long, for key \"a\"");
    assert_eq!(fault(&[&[b"x", b""]]), "an unknown item of 2 fields, beginning with \"x\"");
    assert_eq!(fault(&[key, time]), "an unknown item of 3 fields, beginning with \"t\"");
    assert_eq!(fault(&[&[b"l", b"", b"a"]]), "an unknown item of 3 fields, beginning with \"l\"");
    let large = vec![0; MAX_VALUE_BYTES + 1];
    assert_eq!(fault(&[&[b"s", b"", b"a", &large]]), "a key or a value of more than 16777216 bytes: \"a\"");
    assert!(restore(&[vec![9]]).expect_err("a fault").starts_with("not a packed request: "));
}

#[test]
fn values_and_keys_have_limits() {
    let mut keyspace = keyspace_after(&[]);
    let half = "x".repeat(MAX_VALUE_BYTES / 2);
    for _ in 0..2 {
        run(&mut keyspace, &format!("append a {half}"));
    }
    let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    assert_eq!(run(&mut keyspace, "append a x"), too_long);
    assert_eq!(run(&mut keyspace, &format!("set a {half}{half}x")), too_long);
    assert_eq!(run(&mut keyspace, "strlen a"), ":16777216");
    run(&mut keyspace, &format!("rpush l {half}"));
    assert_eq!(run(&mut keyspace, &format!("rpush l {half}")), "-ERR a list cannot have more than 16777216 bytes");
}

/// Generates random commands, most of them valid.
fn command() -> impl Strategy<Value = String> {
    let key = || prop::sample::select(vec!["a", "b", "c", "d", "e"]);
    let number = || prop::sample::select(vec!["-1", "0", "1", "2", "100", "x"]);
    prop_oneof![
        (key(), number(), number()).prop_map(|(key, a, b)| format!("set {key} {a} px {b}")),
        (key(), key()).prop_map(|(a, b)| format!("mset {a} 1 {b} 2")),
        (key(), number()).prop_map(|(key, by)| format!("incrby {key} {by}")),
        (key(), number()).prop_map(|(key, value)| format!("rpush {key} {value}")),
        (key(), number()).prop_map(|(key, ms)| format!("pexpire {key} {ms}")),
        (key(), key()).prop_map(|(a, b)| format!("del {a} {b}")),
        key().prop_map(|key| format!("append {key} {}", "x".repeat(3_000))),
        (key(), number()).prop_map(|(key, token)| format!("once {token} append {key} y")),
        key().prop_map(|key| format!("persist {key}")),
        (key(), number()).prop_map(|(key, ms)| format!("getex {key} px {ms}")),
        (key(), number()).prop_map(|(key, by)| format!("incrbyfloat {key} {by}.1")),
        (key(), key()).prop_map(|(a, b)| format!("renamenx {a} {b}")),
        // A key and its value share one allocation if their combined size is below a limit. With a value close to the
        // limit, renaming between a short and a long key switches between the two layouts.
        key().prop_map(|key| format!("setrange {key} 4000 y")),
        key().prop_map(|key| format!("rename {key} {}", "k".repeat(100))),
        key().prop_map(|key| format!("rename {} {key}", "k".repeat(100))),
        Just("flushall".to_owned()),
        (key(), key(), 1..3).prop_map(|(a, b, number)| format!("watch {a} {b} 1234567{number}")),
        (key(), key(), 1..3).prop_map(|(a, b, number)| {
            exec(&[&format!("append {a} y")], &[&format!("watch {a} {b} 1234567{number}")])
        }),
    ]
}

/// Generates random commands for several databases.
fn prefixed_command() -> impl Strategy<Value = String> {
    let prefix = prop::sample::select(vec!["", "", "#1 ", "#15 "]);
    (prefix, command()).prop_map(|(prefix, line)| prefix.to_owned() + &line)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Copies a keyspace through a snapshot, and runs the same commands on the original and the copy. Both must give
    /// the same replies and end up with the same contents.
    #[test]
    fn members_stay_alike(lines in prop::collection::vec((prefixed_command(), 0_u64..3), 1..60), cut in 0_usize..60) {
        let mut keyspace = Keyspace::new(7);
        let mut other = None;
        for (number, (line, later_ms)) in lines.iter().enumerate() {
            if number == cut {
                other = Some(restore(&snapshot_chunks(&keyspace, 50)).expect("a keyspace"));
            }
            let time_ms = keyspace.time_ms() + later_ms;
            keyspace.set_time(time_ms);
            keyspace.prefetch(0, line.split(' ').map(str::as_bytes));
            let reply = run(&mut keyspace, line);
            check(&keyspace);
            if let Some(other) = &mut other {
                other.set_time(time_ms);
                prop_assert_eq!(run(other, line), reply, "{}", line);
            }
        }
        if let Some(other) = other {
            prop_assert_eq!(snapshot_chunks(&other, 1000), snapshot_chunks(&keyspace, 1000));
            prop_assert_eq!(other.bytes(), keyspace.bytes());
        }
    }

    /// Each database behaves like a separate keyspace, except that FLUSHALL clears all of them.
    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    fn databases_do_not_mix(lines in prop::collection::vec((0_usize..3, command(), 0_u64..3), 1..60)) {
        let mut keyspace = Keyspace::new(7);
        let mut alone = [7; 3].map(Keyspace::new);
        let is_for_all = |line: &str| line.starts_with("once") || line.starts_with("exec");
        for (database, line, later_ms) in lines.iter().filter(|(_, line, _)| !is_for_all(line)) {
            let time_ms = keyspace.time_ms() + later_ms;
            keyspace.set_time(time_ms);
            alone.iter_mut().for_each(|it| it.set_time(time_ms));
            let addressed = |line: &str| ["", "#1 ", "#2 "][*database].to_owned() + line;
            let reply = run(&mut keyspace, &addressed(line));
            prop_assert_eq!(&reply, &run(&mut alone[*database], line), "{}", line);
            if line == "flushall" {
                alone.iter_mut().for_each(|it| drop(run(it, line)));
            }
            for line in ["dbsize", "keys *", "scan 0", "mget a b c d e", "pttl a"] {
                prop_assert_eq!(run(&mut keyspace, &addressed(line)), run(&mut alone[*database], line), "{}", line);
            }
            prop_assert_eq!(keyspace.len(), alone.iter().map(Keyspace::len).sum::<usize>());
            prop_assert_eq!(keyspace.next_expiry_ms(), alone.iter().filter_map(Keyspace::next_expiry_ms).min());
        }
    }

    /// Loading a corrupted snapshot must either fail or produce a keyspace whose invariants hold.
    #[test]
    fn no_snapshot_does_harm(changes in prop::collection::vec((0_usize..200, any::<u8>()), 1..4), end in 0_usize..400) {
        let keyspace = keyspace_after(&["once t incr a", "set b 1 ex 5", "rpush l x y", "set c 1", "#1 set b 1 ex 5", "#12 rpush m z", "watch b 12345678"]);
        let mut bytes = snapshot_chunks(&keyspace, 1_000).concat();
        for (at, byte) in changes {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        bytes.truncate(end);
        if let Ok(mut keyspace) = restore(&[bytes]) {
            check(&keyspace);
            for line in ["get a", "ttl b", "expire b 10 gt", "rpush l x", "append c x", "scan 0", "once t incr a", "#1 append b x"] {
                run(&mut keyspace, line);
                check(&keyspace);
            }
            let args: [&[u8]; 2] = [b"get", b"b"];
            keyspace.read_needs_entry(look_up(&args).expect("a command"), &args, u64::MAX);
        }
    }
}

/// Runs `EVAL text 1 key arg`.
fn eval(keyspace: &mut Keyspace, text: &str, key: &str, arg: &str) -> String {
    let args = ["eval", text, "1", key, arg].map(str::as_bytes);
    let mut bytes = Vec::new();
    let spec = look_up(&args).expect("a command");
    keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp3, &mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Two members run the same scripts and must get the same results. This must hold even though one of them also serves
/// reads, and the other is restored from a snapshot.
#[test]
fn a_script_has_the_same_effects_on_every_member() {
    const TEXT: &str = "local t = {} for word in ARGV[1]:gmatch('%w+') do t[word] = #word end \
         local words = {} for word in pairs(t) do words[#words + 1] = word end \
         redis.call('rpush', KEYS[1], redis.call('randomkey'), redis.call('time')[1], unpack(words)) \
         redis.call('set', KEYS[1] .. math.random(100), ARGV[1], 'px', 100 + math.random(1000)) \
         return redis.call('lrange', KEYS[1], 0, -1)";
    let [mut one, mut other] = [(); 2].map(|()| keyspace_after(&["mset a 1 b 2 c 3 d 4 e 5"]));
    for number in 0..500 {
        let (key, arg) = (format!("k{}", number % 7), format!("one two {number} three four"));
        let replies = [&mut one, &mut other].map(|keyspace| {
            keyspace.set_time(1_000_000 + number * 10);
            eval(keyspace, TEXT, &key, &arg)
        });
        assert!(replies[0].starts_with('*'), "{}", replies[0]);
        assert_eq!(replies[0], replies[1]);
        run(&mut one, "get a");
        let mut bytes = Vec::new();
        let mut reply = Reply::new(Protocol::Resp3, &mut bytes);
        let randomkey: &[&[u8]] = &[b"randomkey"];
        one.read(look_up(randomkey).expect("a command"), randomkey, 0, &mut reply);
        if number == 250 {
            other = restore(&snapshot_chunks(&other, 1_000)).expect("a keyspace");
        }
    }
    assert_eq!(snapshot_chunks(&one, 1_000), snapshot_chunks(&other, 1_000));
}

#[test]
fn a_script_runs_in_transactions_and_once_for_a_token() {
    let mut keyspace = keyspace_after(&[]);
    let mut clock = keyspace.clock();
    clock.upgrade_to(clock::LATEST_VERSION);
    keyspace.set_clock(clock);
    let script: &[&[u8]] = &[b"eval", b"return {redis.call('incr', KEYS[1]), false}", b"1", b"a"];
    let mut packed = Vec::new();
    pack(script, &mut packed);
    pack(&[b"evalsha", &[b'0'; 40], b"0"], &mut packed);
    let once = [&[&b"once"[..], b"t"], script].concat();
    let mut write = |spec, args: &[&[u8]], protocol| {
        let mut bytes = Vec::new();
        keyspace.write(spec, args, &mut Reply::new(protocol, &mut bytes));
        String::from_utf8_lossy(&bytes).replace("\r\n", " ")
    };
    assert_eq!(
        write(&EXEC_WRITES, &[b"exec", &packed], Protocol::Resp2),
        "*2 *2 :1 $-1 -NOSCRIPT No matching script. Please use EVAL. "
    );
    let spec = look_up(&once).expect("a command");
    assert_eq!(write(spec, &once, Protocol::Resp3), "*2 :2 _ ");
    assert_eq!(write(spec, &once, Protocol::Resp2), "*2 :2 $-1 ", "again");

    // `ONCE token command` runs only one of several requests with the same token. But an EVALSHA that fails with
    // NOSCRIPT must not use up its token (here `u`), because the client then retries with EVAL and the same token.
    let unknown: [&[u8]; 6] = [b"once", b"u", b"evalsha", &[b'0'; 40], b"1", b"a"];
    assert_eq!(write(spec, &unknown, Protocol::Resp2), "-NOSCRIPT No matching script. Please use EVAL. ");
    let known = [&[&b"once"[..], b"u"], script].concat();
    assert_eq!(write(spec, &known, Protocol::Resp2), "*2 :3 $-1 ");
    assert!(write(spec, &unknown, Protocol::Resp2).ends_with("its first write has run "));
}

/// Scripts must not be allowed in version 1 of the log format, because old servers cannot run them.
#[test]
fn scripts_wait_for_the_second_version_of_the_log() {
    for name in ["eval", "evalsha"] {
        assert!(find(name.as_bytes()).expect("a command").version > clock::FIRST_VERSION);
    }
}

/// An empty keyspace that runs commands by the rules of this version of the log format.
fn of_version(version: u32) -> Keyspace {
    let mut keyspace = keyspace_after(&[]);
    let mut clock = keyspace.clock();
    clock.upgrade_to(version);
    keyspace.set_clock(clock);
    keyspace
}

/// A keyspace with one collection per type. Each collection has `len` elements.
fn with_collections(len: usize) -> Keyspace {
    let mut keyspace = of_version(clock::TYPES_VERSION);
    for number in 0..len {
        for form in ["lpush l element-N", "hset h N N", "sadd e member-N", "zadd z N member-N", "xadd x * a N"] {
            run(&mut keyspace, &form.replace('N', &number.to_string()));
        }
    }
    for line in ["xgroup create x g 0", "xreadgroup group g u streams x >", "expire h 100"] {
        assert!(!run(&mut keyspace, line).starts_with('-'));
    }
    keyspace
}

#[test]
fn large_collections_are_split_among_the_parts_of_a_snapshot() {
    let mut first = with_collections(20_000);
    let small = snapshot_chunks(&first, 1);
    assert!(small.iter().all(|part| part.len() < 70_000));
    assert_eq!(small.concat(), snapshot_chunks(&first, usize::MAX).concat());
    let mut second = restore(&small).expect("a snapshot");
    // Set the clock, as happens at the start of each log entry.
    first.set_time(1_000_001);
    second.set_time(1_000_001);
    // Both keyspaces must give the same replies, although restoring the snapshot has built B-trees of a different
    // shape.
    for line in [
        "spop e 100",
        "zremrangebylex z [member-3 [member-5",
        "ltrim l 77 -99",
        "hscan h 0",
        "xautoclaim x g v 0 0",
        "ttl h",
    ] {
        assert_eq!(run(&mut first, line), run(&mut second, line), "{line}");
    }
    assert_eq!(snapshot_chunks(&first, 1), snapshot_chunks(&second, 1));
    check(&second);
}

#[test]
fn changing_or_removing_a_large_shared_collection_takes_little_work() {
    let mut keyspace = with_collections(20_000);
    let _snapshot = keyspace.freeze();
    for line in [
        "lpop l",
        "hset h 7 x",
        "spop e",
        "zincrby z 500 member-7",
        "xtrim x maxlen 5",
        "ltrim l 0 3",
        "zremrangebyrank z 1 -1",
        "del l h e z x",
    ] {
        let counted = allocation_counter::measure(|| assert!(!run(&mut keyspace, line).starts_with('-')));
        assert!(counted.bytes_total < 50_000, "{line}: {counted:?}");
    }
}

#[test]
fn a_scan_returns_each_member_that_stays_in_a_changing_set() {
    let mut keyspace = with_collections(2_000);
    let (mut cursor, mut seen) = ("0".to_owned(), Vec::new());
    loop {
        let reply = run(&mut keyspace, &format!("sscan e {cursor} match member-*"));
        seen.extend(reply.split(' ').filter_map(|word| word.strip_prefix("member-")?.parse::<usize>().ok()));
        cursor = reply.split(' ').nth(2).expect("a cursor").to_owned();
        run(&mut keyspace, &format!("sadd e {cursor}"));
        if cursor == "0" {
            break;
        }
    }
    seen.sort_unstable();
    assert!(seen.into_iter().eq(0..2_000));
}

#[test]
fn damaged_collections_in_a_snapshot_are_refused_or_usable() {
    let whole = snapshot_chunks(&with_collections(2), usize::MAX).concat();
    let mut refused = 0;
    for (at, byte) in (0..whole.len()).flat_map(|at| [0, 1, 127, 255].map(|byte| (at, byte))) {
        let mut bytes = whole.clone();
        bytes[at] = byte;
        let Ok(mut keyspace) = restore(&[bytes]) else {
            refused += 1;
            continue;
        };
        for line in ["xinfo stream x full", "xadd x * a b", "zpopmin z", "hgetall h"] {
            run(&mut keyspace, line);
        }
        check(&keyspace);
    }
    assert!(refused > 100);
}

/// Version 4 of the log format corrects the results of some scripts. A script in a log entry of version 3 must still
/// give the old, wrong result. Otherwise, replaying the log after an upgrade would change stored data.
#[test]
fn corrections_of_scripts_apply_from_version_4_on() {
    for (script, before, after) in [
        ("return(type(redis.call('lpop','none',2)))", "$5 table", "$7 boolean"),
        ("redis.setresp(3)return(redis.call('zincrby','z',0,'a'))", "*0", ",0"),
        ("return'a\\\r\nb..c'", "__script_joint", "a\nb..c"),
        ("--comment\rlocal\t__script_x=1;return(1)", ":1", "is reserved"),
    ] {
        for (version, expected) in [(3, before), (4, after)] {
            let reply = run(&mut of_version(version), &format!("eval {script} 0"));
            assert!(reply.contains(expected), "{version}, {script:?}: {reply}");
        }
    }
}

#[test]
fn a_script_gets_scores_as_doubles_in_resp3() {
    let script = "redis.setresp(3)return(redis.call('zincrby','z',ARGV[1],'a'))";
    for score in ["1.5", "-2", "inf", "-inf"] {
        let reply = run(&mut of_version(4), &format!("eval {script} 0 {score}"));
        assert_eq!(reply, format!(",{score}"));
    }
}

#[test]
fn a_script_creates_no_hash_in_a_log_that_older_members_read() {
    let script = "eval return(redis.call('hset','h',1,1)) 0";
    assert!(run(&mut of_version(2), script).contains("needs an upgrade"));
    assert_eq!(run(&mut of_version(3), script), ":1");
}

#[test]
fn a_token_keeps_no_reply_that_is_too_long_for_a_snapshot() {
    let mut keyspace = of_version(3);
    let push = format!("rpush l {}", "x".repeat(12 << 20));
    (0..3).for_each(|_| drop(run(&mut keyspace, &push)));
    assert!(run(&mut keyspace, "once t lpop l 3").len() > 36 << 20);
    assert!(run(&mut keyspace, "once t lpop l 3").contains("was run, but"));
    assert!(snapshot_chunks(&keyspace, 1).concat().len() < 1_000);
}

#[test]
fn the_length_at_which_a_write_fails_is_the_same_in_both_protocols() {
    for line in ["zpopmin z 3", "xreadgroup group g u streams x 0", "spop e 3"] {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let [second, third] = [Protocol::Resp2, Protocol::Resp3].map(|protocol| {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(protocol, &mut bytes);
            with_collections(5).write(look_up(&args).expect("a command"), &args, &mut reply);
            reply.approx_bytes()
        });
        assert!(second > 0 && second == third, "{line}");
    }
}

#[test]
fn entries_that_were_trimmed_unread_leave_a_groups_lag_from_version_5_on() {
    for (version, lags) in [(4, [":2", ":1"]), (5, [":1", ":0"])] {
        let mut keyspace = Keyspace::new(1);
        let mut clock = keyspace.clock();
        clock.upgrade_to(version);
        keyspace.set_clock(clock);
        let before = [
            "xadd s 1 f v",
            "xadd s 2 f v",
            "xadd s 3 f v",
            "xgroup create s g 0",
            "xreadgroup group g c count 1 streams s >",
        ];
        before.iter().for_each(|line| drop(run(&mut keyspace, line)));
        for (line, lag) in ["xtrim s maxlen 1", "xreadgroup group g c streams s >"].into_iter().zip(lags) {
            run(&mut keyspace, line);
            let groups = run(&mut keyspace, "xinfo groups s");
            assert!(groups.ends_with(&format!("lag {lag}")), "version {version}: {groups}");
        }
    }
}
