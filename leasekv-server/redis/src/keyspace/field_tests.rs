//! Tests of the TTLs of hash fields while time passes. `tests/redis` compares the commands with a real Redis.

use std::collections::BTreeSet;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::observing::Change;
use super::tests::{check, exec, restore, run, snapshot_chunks};
use super::{Keyspace, MAX_EXPIRED_IN_ALL};
use crate::{LogVersion, look_up};

fn keyspace_after(lines: &[&str]) -> Keyspace {
    keyspace_of(LogVersion::LATEST, lines)
}

fn keyspace_of(version: LogVersion, lines: &[&str]) -> Keyspace {
    let mut keyspace = Keyspace::new(1);
    keyspace.replicated.databases.get_mut(0).clock.upgrade_to(version.number());
    keyspace.set_time(1_000);
    for line in lines {
        let reply = run(&mut keyspace, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    keyspace
}

/// Adds keys that expire before everything else, and keep the cleanup busy for `entries` entries.
fn delay_cleanup(keyspace: &mut Keyspace, entries: usize) {
    for number in 0..MAX_EXPIRED_IN_ALL * entries + 1_000 {
        run(keyspace, &format!("set ballast{number} x px 1"));
    }
}

/// A write that gives `count` fields of the hash `key` a TTL of `ms`.
fn expiring_fields(key: &str, count: usize, ms: u64) -> String {
    let pairs: String = (0..count).map(|number| format!(" f{number} v")).collect();
    format!("hsetex {key} px {ms} fields {count}{pairs}")
}

/// Lets time pass without an entry's cleanup.
fn skip_to(keyspace: &mut Keyspace, ms: u64) {
    keyspace.replicated.databases.all_mut().for_each(|items| items.clock.advance_to(ms));
}

fn needs_entry(keyspace: &Keyspace, line: &str, now_ms: u64) -> bool {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    keyspace.read_needs_entry(look_up(&args).expect("a command"), &args, now_ms)
}

#[test]
fn a_field_ends_at_its_time_and_the_key_with_its_last_field() {
    let mut keyspace = keyspace_after(&["!events Khg", "hsetex h px 10 fields 1 a 1", "hsetex h px 20 fields 1 b 2"]);
    keyspace.channels().by_pattern.insert(b"*"[..].into(), BTreeSet::from([1]));
    keyspace.record_changes(true);
    let mut at = |ms| {
        keyspace.set_time(ms);
        let messages = keyspace.channels().take_messages();
        let events: Vec<_> = messages.iter().map(|(_, _, text)| text.escape_ascii().to_string()).collect();
        let mut invalidations = 0;
        keyspace.take_changes(|change| invalidations += usize::from(change == Change::Expired(b"h"[..].into())));
        (run(&mut keyspace, "hpttl h fields 2 a b"), events.join(" "), invalidations, keyspace.next_expiry_ms())
    };
    assert_eq!(at(1_009), ("*2 :1 :11".into(), "".into(), 0, Some(1_010)));
    assert_eq!(at(1_010), ("*2 :-2 :10".into(), "hexpired".into(), 1, Some(1_020)));
    assert_eq!(at(1_020), ("*2 :-2 :-2".into(), "hexpired del".into(), 1, None));
    assert_eq!((keyspace.bytes(), keyspace.expired_keys()), (0, 0));
    assert_eq!(keyspace.statistics().expired_fields.get(), 2);
}

#[test]
fn a_hash_without_ttls_has_its_old_size_and_snapshot() {
    let plain = keyspace_after(&["hset h a 1 b 2"]);
    for undoing in ["hpersist h fields 1 a", "hset h a 1", "hgetex h persist fields 1 a"] {
        let keyspace = keyspace_after(&["hset h a 1 b 2", "hexpire h 9 fields 1 a", undoing]);
        assert_eq!((keyspace.bytes(), keyspace.next_expiry_ms()), (plain.bytes(), None));
        assert_eq!(snapshot_chunks(&keyspace, 1_000), snapshot_chunks(&plain, 1_000));
    }
}

#[test]
fn a_read_waits_for_an_entry_only_if_it_could_see_an_expired_field() {
    let mut keyspace = keyspace_after(&["hsetex h px 10 fields 1 a 1", "hsetex h px 20 fields 1 b 2", "hset h c 3"]);
    let whole = ["hlen h", "hgetall h", "hscan h 0", "hrandfield h", "exists h", "sort l by h*->b"];
    let named = |name: &str| {
        ["hget h ", "hexists h ", "hstrlen h ", "hmget h c ", "httl h fields 1 "].map(|start| start.to_owned() + name)
    };
    // The second field is not the earliest one: the first is overdue, but still stored.
    for (field, end_ms) in [("a", 1_010), ("b", 1_020)] {
        for line in whole.map(str::to_owned).into_iter().chain(named(field)) {
            assert!(needs_entry(&keyspace, &line, end_ms), "{line}");
            assert!(!needs_entry(&keyspace, &line, end_ms - 1) || line.starts_with("sort"), "{line}");
        }
        assert!(named("c").iter().all(|line| !needs_entry(&keyspace, line, end_ms)));
        skip_to(&mut keyspace, end_ms);
    }
}

#[test]
fn an_expired_field_aborts_a_transaction_before_it_is_removed() {
    let crowd = expiring_fields("crowd", 1_000, 1);
    let lines = ["hset h a 1 b 2", "hpexpire h 10 fields 1 a", "watch h 12345678", "hset crowd kept v", &crowd];
    for version in [LogVersion::REDIS_7_4, LogVersion::KEYS_BEFORE_FIELDS] {
        for (ms, expected) in [(1_009, "*1 :1"), (1_010, "_")] {
            let mut keyspace = keyspace_of(version, &lines);
            keyspace.set_time(ms);
            assert_eq!(run(&mut keyspace, &exec(&["incr n"], &["watch h 12345678"])), expected);
            assert_eq!(keyspace.replicated.databases.get(0).expiring_hashes(), 2);
        }
    }
}

#[test]
fn from_version_7_a_field_that_expired_before_the_watch_aborts_nothing() {
    let crowd = expiring_fields("crowd", 1_000, 1);
    let lines = ["hset h a 1 b 2", "hpexpire h 10 fields 1 a", "watch h earlier1", "hset crowd kept v", &crowd];
    for (version, expected) in [(LogVersion::REDIS_7_4, "_"), (LogVersion::KEYS_BEFORE_FIELDS, "*1 :3")] {
        let mut keyspace = keyspace_of(version, &lines);
        keyspace.set_time(1_010);
        run(&mut keyspace, "watch missing h 12345678");
        assert_eq!(run(&mut keyspace, &exec(&["incr n"], &["watch h earlier1"])), "_");
        (0..5).for_each(|_| keyspace.set_time(1_011));
        assert_eq!(run(&mut keyspace, &exec(&["hincrby h b 1"], &["watch missing h 12345678"])), expected);
        assert_eq!(keyspace.next_expiry_ms(), None);
        check(&keyspace);
    }
}

#[test]
fn a_watch_removes_a_limited_number_of_fields() {
    let [a, b] = ["a", "b"].map(|key| expiring_fields(key, 50_100, 10));
    let mut keyspace = keyspace_of(LogVersion::KEYS_BEFORE_FIELDS, &["hset a kept v", "hset b kept v", &a, &b]);
    skip_to(&mut keyspace, 1_010);
    for expected in ["_", "*1 :1"] {
        run(&mut keyspace, "watch a b 12345678");
        assert_eq!(run(&mut keyspace, &exec(&["incr n"], &["watch a b 12345678"])), expected);
    }
}

#[test]
fn from_version_7_keys_do_not_wait_for_fields() {
    let crowd = expiring_fields("crowd", 1_000, 1);
    let lines = ["hset crowd kept v", &crowd, "set near x px 5", "#3 set far x px 5", "set later x px 20"];
    for (version, expected) in [(LogVersion::REDIS_7_4, [0, 0]), (LogVersion::KEYS_BEFORE_FIELDS, [2, 3])] {
        let mut keyspace = keyspace_of(version, &lines);
        keyspace.set_time(1_010);
        let after_entry = keyspace.expired_keys();
        assert_eq!(keyspace.statistics().expired_fields.get(), 250);
        skip_to(&mut keyspace, 1_020);
        run(&mut keyspace, "incr n");
        assert_eq!([after_entry, keyspace.expired_keys()], expected);
        check(&keyspace);
    }
}

#[test]
fn from_version_7_fields_do_not_wait_for_keys() {
    let crowd = expiring_fields("crowd", 1_000, 5);
    for (version, fields) in [(LogVersion::REDIS_7_4, 0), (LogVersion::KEYS_BEFORE_FIELDS, 250)] {
        let mut keyspace = keyspace_of(version, &["#3 hset crowd kept v", &format!("#3 {crowd}")]);
        delay_cleanup(&mut keyspace, 1);
        keyspace.set_time(1_010);
        assert_eq!(keyspace.expired_keys(), MAX_EXPIRED_IN_ALL as u64);
        assert_eq!(keyspace.statistics().expired_fields.get(), fields);
    }
}

#[test]
fn each_entry_removes_a_limited_number_of_fields() {
    let names: String = (0..600).map(|number| format!(" f{number} v")).collect();
    let mut keyspace = keyspace_after(&[&format!("hsetex h px 10 fields 600{names}"), "hset h kept v"]);
    // Each of the snapshot's records begins amid the deadlines.
    let large: String = (0..2_500).map(|number| format!(" g{number} {}", "v".repeat(100))).collect();
    run(&mut keyspace, &format!("hset h{large}"));
    let mut keyspace = restore(&snapshot_chunks(&keyspace, 1_000)).expect("a snapshot");
    for removed in [250, 500, 600] {
        keyspace.set_time(1_010);
        assert_eq!(keyspace.statistics().expired_fields.get(), removed);
        assert_eq!(run(&mut keyspace, "hlen h"), ":2501");
        check(&keyspace);
    }
    assert_eq!(keyspace.next_expiry_ms(), None);
}

#[test]
fn the_cleanup_keeps_pace_with_writes_of_many_fields() {
    for lines in [&["hsetex K px 1 fields 600P"][..], &["hset KP", "hpexpire K 1 fields 600N"]] {
        let mut keyspace = keyspace_after(&["hset h0 kept v", "hset h1 kept v"]);
        for round in 0..10 {
            let fields = |value| String::from_iter((0..600).map(|number| format!(" f{round}-{number}{value}")));
            for line in lines {
                let line = line.replace('K', &format!("h{}", round % 2));
                run(&mut keyspace, &line.replace('P', &fields(" v")).replace('N', &fields("")));
            }
            keyspace.set_time(1_001 + round);
            assert!(keyspace.statistics().expired_fields.get() >= 600 * round, "{lines:?}, round {round}");
        }
        check(&keyspace);
    }
}

/// K is a key, F a field, and T a time in milliseconds.
const COMMANDS: &str = "hset K F 1 F 2, hsetnx K F 3, hdel K F F, hincrby K F 1, hincrbyfloat K F 1, \
    hpexpire K T fields 2 F F, hpexpire K T fields 3 F F F, hpexpire K T nx fields 1 F, hpexpire K T gt fields 1 F, \
    hpersist K fields 1 F, hgetdel K fields 2 F F, hgetex K px T fields 2 F F, hgetex K persist fields 1 F, \
    hsetex K px T fields 2 F 4 F 5, hsetex K fnx px T fields 1 F 6, hsetex K fxx keepttl fields 1 F 7, \
    hsetex K keepttl fields 1 F 8, rename K K, renamenx K K, copy K K, pexpire K 30, del K, setnx K x, \
    hget K F, hmget K F F, hexists K F, hstrlen K F, hlen K, hkeys K, hvals K, hscan K 0, type K, keys ?, \
    hrandfield K 9 withvalues, sort l by nosort get *->x get *->y";

fn random_command(rng: &mut Xoshiro256PlusPlus) -> String {
    let template = *COMMANDS.split(", ").collect::<Vec<_>>().choose(rng).expect("there are some");
    let fill = |word| match word {
        "K" => *["a", "b"].choose(rng).expect("there are some"),
        "F" => *["x", "y", "z"].choose(rng).expect("there are some"),
        "T" => *["0", "2", "3", "5", "9"].choose(rng).expect("there are some"),
        _ => word,
    };
    template.split(' ').map(fill).collect::<Vec<_>>().join(" ")
}

#[test]
fn no_reply_depends_on_how_far_the_cleanup_has_come() {
    let mut busy = keyspace_after(&["rpush l a b"]);
    delay_cleanup(&mut busy, 0);
    let busy = snapshot_chunks(&busy, usize::MAX);
    for seed in 0..40 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut prompt, mut late) = (keyspace_after(&["rpush l a b"]), restore(&busy).expect("a snapshot"));
        for _ in 0..300 {
            let (ms, line) = (prompt.time_ms() + rng.random_range(1..3), random_command(&mut rng));
            prompt.set_time(ms);
            skip_to(&mut late, ms);
            let views = ["hgetall a", "hgetall b", "hpttl a fields 3 x y z", "pttl a", "exists a b"];
            for line in [&*line].into_iter().chain(views) {
                assert_eq!(run(&mut late, line), run(&mut prompt, line), "seed {seed}: {line}");
            }
            for drawn in run(&mut late, "hrandfield a -3").split(' ').filter(|it| ["x", "y", "z"].contains(it)) {
                assert_eq!(run(&mut prompt, &format!("hexists a {drawn}")), ":1", "seed {seed}");
            }
            check(&prompt);
        }
        check(&late);
        assert!(late.len() > 100, "the cleanup has reached the hashes");
    }
}
