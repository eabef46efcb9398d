//! Tests of requests that run without a log entry.

#[path = "../../../../tests/server/support/random_writes.rs"]
mod random_writes;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::attempt::GiveUp;
use super::trial_tests::{commit, limited, run, spec_of, submit};
use crate::database::{split_prefix, with_prefix};
use crate::keyspace::Keyspace;
use crate::keyspace::storage::events::Setting;
use crate::script::sha1;
use crate::statistics::resolved;
use crate::table::{Kind, all};
use crate::{Protocol, Reply, RequestLimits, Stopwatch};
use random_writes::{RandomWrites, SCRIPT};

/// Options that may decide whether a write does anything, and words that only look like them.
const OPTIONS: [&str; 16] = [
    "nx",
    "xx",
    "nx px 9",
    "xx get",
    "nx get",
    "ifeq m1",
    "ifeq nx",
    "ifne xx",
    "ifeq m1 nx",
    "ifdne 0123456789abcdef",
    "nx ex 0",
    "nx exat 99999999999999",
    "nomkstream",
    "fxx",
    "fnx",
    "2",
];

fn attempt(keyspace: &Keyspace, args: &[&[u8]], now_ms: u64, protocol: Protocol) -> Result<Vec<u8>, GiveUp> {
    let mut bytes = Vec::new();
    let result = keyspace.attempt(None, spec_of(args), args, now_ms, &mut Reply::new(protocol, &mut bytes));
    assert!(result.is_ok() || bytes.is_empty());
    result.map(|()| bytes)
}

/// Draws a write, often with further options, or with a short TTL.
fn random_write(writes: &mut RandomWrites) -> (usize, Vec<String>) {
    let (database, mut words) = writes.next(true);
    let (random, key) = (&mut writes.random, words.get(1).cloned().unwrap_or_default());
    let options = OPTIONS.choose(random).expect("some").split(' ').map(str::to_owned);
    match random.random_range(0..10) {
        5 | 6 if words[0] == "zadd" => words.insert(2, "xx".into()),
        5 | 6 if words[0] == "hsetex" => words.insert(2, "fxx".into()),
        0 if words.len() > 2 => drop(words.splice(2..2, options)),
        1 | 2 | 4 if words[0].contains("set") => words.extend(options),
        3 => words = vec!["pexpire".into(), key, random.random_range(1..30).to_string()],
        _ => {}
    }
    (database, words)
}

#[test]
fn a_write_that_is_kept_has_the_logged_reply_and_no_effect() {
    let (mut drawn, mut kept) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..30 {
        let (mut keyspace, random) = (Keyspace::latest(seed), Xoshiro256PlusPlus::seed_from_u64(seed));
        let mut writes = RandomWrites { random, databases: [0, 0, 5], sha: sha1(SCRIPT.as_bytes()) };
        keyspace.replicated.databases.set_event_setting(Setting::parse(b"KEAn").expect("valid"));
        keyspace.channels().by_pattern.insert(b"*"[..].into(), [1].into());
        keyspace.record_changes(true);
        submit(&mut keyspace, &[b"script", b"load", SCRIPT.as_bytes()]);
        for _ in 0..2_000 {
            let (database, mut words) = random_write(&mut writes);
            let Ok(spec) = crate::look_up(&Vec::from_iter(words.iter().map(String::as_bytes))) else { continue };
            if writes.random.random_bool(0.2) {
                words.splice(..0, ["evalsha".to_owned(), writes.sha.clone(), "0".to_owned()]);
            }
            let args = with_prefix(database, &Vec::from_iter(words.iter().map(String::as_bytes)));
            if spec.kind != Kind::Write {
                continue;
            }
            drawn.insert(resolved(spec, split_prefix(&args).1).name);
            let now_ms = keyspace.time_ms() + writes.random.random_range(0..3);
            let protocol = [Protocol::Resp2, Protocol::Resp3][writes.random.random_range(0..2)];
            let before = keyspace.small_snapshot();
            let attempted = attempt(&keyspace, &args, now_ms, protocol);
            assert!(keyspace.small_snapshot() == before, "{words:?}");

            keyspace.set_time(now_ms);
            let effects = |keyspace: &Keyspace| {
                let mut count = keyspace.channels().take_messages().count();
                keyspace.take_changes(|_| count += 1);
                (count, keyspace.small_snapshot())
            };
            let ((_, before), mut logged) = (effects(&keyspace), Vec::new());
            commit(&mut keyspace, |trial| trial.request(spec_of(&args), &args, &mut Reply::new(protocol, &mut logged)));
            let after = effects(&keyspace);
            if let Ok(reply) = attempted {
                assert_eq!(reply.escape_ascii().to_string(), logged.escape_ascii().to_string(), "{words:?}");
                assert!(before.is_some() && after == (0, before), "{words:?} has an effect");
                kept.insert(spec.name);
            }
        }
    }
    let writes = all().iter().filter(|spec| spec.kind == Kind::Write && spec.name != "xgroup");
    assert_eq!(Vec::from_iter(writes.clone().map(|spec| spec.name).filter(|it| !drawn.contains(it))), [""; 0]);
    let harmless = writes.filter(|spec| spec.may_change_nothing() && !spec.name.starts_with("eval"));
    assert_eq!(kept, harmless.map(|spec| spec.name).collect());
}

/// A keyspace with a lock, a key that expires after 10 ms, and a stopwatch that gains 0.1 ms with each reading.
fn with_lock() -> Keyspace {
    let us = AtomicU64::new(0);
    let stopwatch = Stopwatch::new(move || Duration::from_micros(us.fetch_add(100, Relaxed)));
    let mut keyspace = limited(RequestLimits { stopwatch, ..RequestLimits::default() });
    ["set lock mine", "set brief 1 px 10"].iter().for_each(|line| drop(run(&mut keyspace, line)));
    keyspace
}

fn counts(keyspace: &Keyspace) -> Vec<u64> {
    let statistics = keyspace.statistics();
    let calls = statistics.commands().flat_map(|(_, usage)| [usage.calls.get(), usage.durations().count()]);
    calls.chain([&statistics.hits, &statistics.misses, &statistics.errors].map(|it| it.get())).collect()
}

#[test]
fn a_script_is_given_up_without_a_trace_at_whatever_needs_the_log() {
    for (text, now_ms, expected) in [
        ("redis.call('set','lock','x','nx') redis.call('lpop','jobs')", 10, Ok(())),
        ("redis.call('select',1) redis.call('del','lock')", 10, Ok(())),
        ("redis.call('get','brief') redis.call('dbsize')", 9, Ok(())),
        ("redis.call('get','brief')", 10, Err(GiveUp::Expiry)),
        ("redis.call('dbsize')", 10, Err(GiveUp::Expiry)),
        ("redis.call('set','brief','x','nx')", 10, Err(GiveUp::Change)),
        ("redis.pcall('del','lock')", 0, Err(GiveUp::Change)),
        ("pcall(redis.call,'del','lock')", 0, Err(GiveUp::Change)),
        ("coroutine.resume(coroutine.create(function() redis.call('del','lock') end))", 0, Err(GiveUp::Change)),
        ("redis.call('publish','c','m')", 0, Err(GiveUp::Change)),
        ("redis.pcall('llen','lock')", 0, Err(GiveUp::Unsuitable)),
        ("redis.call('slowlog','reset')", 0, Err(GiveUp::Unsuitable)),
        ("error('no')", 0, Err(GiveUp::Unsuitable)),
        ("while true do end", 0, Err(GiveUp::Unsuitable)),
    ] {
        let (mut keyspace, text) = (with_lock(), format!("redis.call('get','lock') do {text} end return 7"));
        let eval: [&[u8]; 3] = [b"eval", text.as_bytes(), b"0"];
        assert_eq!(attempt(&keyspace, &eval, now_ms, Protocol::Resp2), Err(GiveUp::Change), "it must be stored");
        submit(&mut keyspace, &[b"script", b"load", text.as_bytes()]);
        let before = counts(&keyspace);
        assert_eq!(attempt(&keyspace, &eval, now_ms, Protocol::Resp2), expected.map(|()| b":7\r\n".to_vec()), "{text}");
        assert_eq!(counts(&keyspace) == before, expected.is_err(), "{text}");
    }
}

#[test]
fn a_script_that_is_kept_counts_like_a_logged_one() {
    let text = b"redis.call('get','lock') redis.call('get','none') return redis.call('set','lock','x','nx')";
    let [mut logged, mut kept] = [(); 2].map(|()| with_lock());
    for keyspace in [&mut logged, &mut kept] {
        keyspace.statistics().set_stopwatch(Stopwatch::default());
        submit(keyspace, &[b"script", b"load", text]);
    }
    submit(&mut logged, &[b"eval", text, b"0"]);
    assert!(attempt(&kept, &[b"eval", text, b"0"], 0, Protocol::Resp2).is_ok());
    assert_eq!(counts(&kept), counts(&logged));
}

#[test]
fn a_read_only_script_needs_an_entry_only_for_an_expired_key_that_it_meets() {
    let mut keyspace = with_lock();
    let text = "for i = 1, 100 do redis.call('get','lock') end return redis.call('get',KEYS[1])";
    let library = format!(
        "#!lua name=l\nlocal is_busy\nredis.register_function{{function_name='f', flags={{'no-writes'}}, callback=\
         function(KEYS) assert(not is_busy) is_busy = true local v = (function() {text} end)() is_busy = false return v end}}"
    );
    submit(&mut keyspace, &[b"function", b"load", library.as_bytes()]);
    for [command, script] in [["eval_ro", text], ["evalsha_ro", &sha1(text.as_bytes())], ["fcall_ro", "f"]] {
        for (key, now_ms, expected) in
            [("brief", 10, Err(GiveUp::Expiry)), ("brief", 9, Ok("$1\r\n1\r\n")), ("lock", 10, Ok("$4\r\nmine\r\n"))]
        {
            let args = [command, script, "1", key].map(str::as_bytes);
            assert_eq!(attempt(&keyspace, &args, now_ms, Protocol::Resp2), expected.map(Vec::from), "{command} {key}");
        }
    }
}
