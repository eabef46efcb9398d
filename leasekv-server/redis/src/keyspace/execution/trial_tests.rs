//! Tests of requests at the edge of a limit, as a leader runs them.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::outcome::PART_BYTES;
use super::trial::Trial;
use crate::database::split_prefix;
use crate::keyspace::{Keyspace, MAX_VALUE_BYTES};
use crate::marks::Ticket;
use crate::script::sha1;
use crate::specs::{FORGET_SCRIPTS, KEEP_SCRIPT};
use crate::transaction::{EXEC_READS, EXEC_WRITES, SCRIPT_READ};
use crate::{Protocol, Reply, RequestLimits, Spec, find_write, look_up, pack, unpack};

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn packed(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.iter().for_each(|line| pack(&words(line), &mut bytes));
    bytes
}

pub(super) fn spec_of(args: &[&[u8]]) -> &'static Spec {
    match split_prefix(args).1 {
        [b"exec", ..] => &EXEC_WRITES,
        [b"script", ..] => &SCRIPT_READ,
        args => look_up(args).expect("a command"),
    }
}

pub(super) fn limited(limits: RequestLimits) -> Keyspace {
    let mut keyspace = Keyspace::latest(1);
    keyspace.set_limits(limits);
    keyspace
}

/// Runs a trial, applies its outcome, and returns that.
pub(in crate::keyspace) fn commit(keyspace: &mut Keyspace, run: impl FnOnce(&mut Trial<'_>)) -> Vec<u8> {
    let outcome = keyspace.trial(keyspace.clock(), PART_BYTES, run).concat();
    keyspace.set_clock(keyspace.clock());
    let mut rest = &outcome[..];
    while let Ok((args, after)) = unpack(rest) {
        let spec = find_write(split_prefix(&args).1[0]).expect("a write");
        keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        rest = after;
    }
    outcome
}

/// Commits one request. Returns the beginning of its reply, with spaces in place of line ends.
pub(in crate::keyspace) fn submit(keyspace: &mut Keyspace, args: &[&[u8]]) -> String {
    let mut bytes = Vec::new();
    commit(keyspace, |trial| trial.request(spec_of(args), args, &mut Reply::new(Protocol::Resp2, &mut bytes)));
    bytes.truncate(200);
    String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned()
}

pub(super) fn run(keyspace: &mut Keyspace, line: &str) -> String {
    submit(keyspace, &words(line))
}

pub(super) fn eval(keyspace: &mut Keyspace, text: &str) -> String {
    submit(keyspace, &[b"eval", text.as_bytes(), b"0"])
}

#[test]
fn long_names_take_the_keys_no_further_than_the_ceiling() {
    let max = 1 << 20;
    let name = "n".repeat(4 << 20);
    for template in ["rename k# NAME#", "renamenx k# NAME#", "once t# rename k# NAME#", "smove k# NAME# a"] {
        let mut keyspace = limited(RequestLimits { max_memory: Some(max), ..RequestLimits::default() });
        (0..6).for_each(|number| drop(run(&mut keyspace, &format!("sadd k{number} a"))));
        let line = |number: usize| template.replace('#', &number.to_string()).replace("NAME", &name);
        let refused: Vec<bool> = (0..6).map(|number| run(&mut keyspace, &line(number)).starts_with("-OOM")).collect();
        assert_eq!(refused, [false, false, false, false, true, true], "{template}");
        assert!(keyspace.key_bytes() <= max + MAX_VALUE_BYTES);
        assert_eq!(run(&mut keyspace, "rename k5 k6"), "+OK");
    }
}

#[test]
fn keys_that_a_script_adds_and_removes_leave_no_records() {
    let mut keyspace = Keyspace::latest(1);
    let script = "for i = 1, 20000 do redis.call('set', i, '') redis.call('del', i) end";
    let args: [&[u8]; 3] = [b"eval", script.as_bytes(), b"0"];
    let mut logged = 0;
    let counted = allocation_counter::measure(|| {
        keyspace.trial(keyspace.clock(), 1 << 12, |trial| {
            trial.request(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
            logged = trial.outcome_bytes() as u64;
        });
    });
    assert!(logged > 400_000 && counted.bytes_max < 2 * logged, "{logged}, {counted:?}");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_reply_that_is_too_long_takes_no_element_with_it() {
    let mut keyspace = Keyspace::latest(1);
    let value = "x".repeat(16_000_000);
    for line in ["set k V", "rpush q V", "xadd s 1 f V", "xgroup create s g 0"] {
        run(&mut keyspace, &line.replace('V', &value));
    }
    for last in ["lpop q", "xreadgroup group g c streams s >"] {
        let reply = submit(&mut keyspace, &[b"exec", &packed(&[&["get k"; 16][..], &[last]].concat())]);
        assert!(reply.starts_with("-ERR the request has reached") && reply.ends_with("changed nothing"), "{reply}");
    }
    let reply = run(&mut keyspace, &format!("xclaim s g c 0{} force", " 1".repeat(17)));
    assert!(reply.ends_with("changed nothing"), "{reply}");
    assert_eq!([run(&mut keyspace, "llen q"), run(&mut keyspace, "xpending s g - + 1")], [":1", "*0"]);
}

#[test]
fn a_repeated_field_cannot_make_all_members_compute_a_huge_reply() {
    let mut keyspace = limited(RequestLimits { max_memory: Some(8 << 20), ..RequestLimits::default() });
    run(&mut keyspace, &format!("hset h a {} b 1", "x".repeat(1 << 20)));
    let reply = run(&mut keyspace, &format!("hgetex h ex 9 fields 60{}", " a".repeat(60)));
    assert!(reply.starts_with("-OOM") && reply.ends_with("changed nothing"), "{reply}");
    assert_eq!(run(&mut keyspace, "hgetex h ex 9 fields 2 b b"), "*2 $1 1 $1 1");
    assert_eq!(run(&mut keyspace, "httl h fields 2 a b"), "*2 :-1 :9");
    let plain = words("hgetex h ex 2 fields 2 2 h");
    assert!(!spec_of(&plain).class(&plain).is_expensive());
}

#[test]
fn a_read_waits_for_the_log_in_any_database_that_it_can_select() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "#1 set k v px 5");
    let waits = |line: &str, now_ms| keyspace.read_needs_entry(spec_of(&words(line)), &words(line), now_ms);
    assert!(!waits("get k", 5));
    let waits = |line: &str, now_ms| keyspace.read_needs_entry(&EXEC_READS, &[b"exec", &packed(&[line])], now_ms);
    for line in ["#1 get k", "eval_ro text 0", "evalsha_ro sha1 0"] {
        assert_eq!([waits(line, 4), waits(line, 5)], [false, true], "{line}");
    }
    assert!(!waits("xpending s g", 1) && !waits("xinfo consumers s g", 1), "idle times need no entry");
}

#[test]
fn a_message_that_is_too_long_to_deliver_is_an_error() {
    let mut keyspace = Keyspace::latest(1);
    let long = vec![b'x'; MAX_VALUE_BYTES + 1];
    for name in ["publish", "spublish"] {
        let script = format!("return redis.call('{name}', 'c', ARGV[1])");
        let mut publish = |text: &[u8]| submit(&mut keyspace, &[b"eval", script.as_bytes(), b"0", text]);
        assert!(publish(&long).starts_with("-ERR string exceeds"));
        assert_eq!(publish(&long[1..]), ":0");
    }
}

/// Lets the wall clock show `unix_ms` while the log's clock shows 1,000 s.
fn set_wall_clock(keyspace: &mut Keyspace, unix_ms: u64) {
    let mut clock = keyspace.clock();
    clock.advance_to(1_000_000);
    clock.set_unix_time(unix_ms);
    keyspace.set_clock(clock);
}

#[test]
fn the_latest_expiry_time_survives_any_drift_of_the_wall_clock() {
    let (ms, seconds) = (i64::MAX, i64::MAX / 1000);
    let lines = [
        format!("pexpireat k {ms}"),
        format!("expireat k {seconds} nx"),
        format!("set k v pxat {ms} get"),
        format!("once t getex k EXAT {seconds}"),
        format!("increx k pxat {ms} enx"),
        format!("msetex 2 k v pxat {ms} pxat {ms}"),
    ];
    for (line, unix_ms) in lines.iter().flat_map(|line| [(line, 995_000), (line, 1_005_000)]) {
        let mut keyspace = Keyspace::latest(1);
        set_wall_clock(&mut keyspace, unix_ms);
        run(&mut keyspace, "set k 1");
        assert!(!run(&mut keyspace, line).starts_with('-'), "{line} at {unix_ms}");
        set_wall_clock(&mut keyspace, 1_010_000);
        assert_eq!(run(&mut keyspace, "pexpiretime k"), format!(":{ms}"), "{line} at {unix_ms}");
        assert_eq!(run(&mut keyspace, "expiretime k"), format!(":{seconds}"));
    }
}

/// Comparing the names for each ID would take hours.
#[test]
fn long_names_are_compared_once_for_all_ids() {
    let mut keyspace = Keyspace::latest(1);
    let long = "n".repeat(2 << 20);
    let ids: String = (1..=50_000).map(|id| format!(" {id}")).collect();
    (1..=4).for_each(|id| drop(run(&mut keyspace, &format!("xadd s {id} f v"))));
    for group in ["a", "b", "c"] {
        run(&mut keyspace, &format!("xgroup create s {long}{group} 0"));
        for consumer in ["x", "y"] {
            run(&mut keyspace, &format!("xreadgroup group {long}{group} {long}{consumer} count 2 streams s >"));
        }
    }
    assert_eq!(run(&mut keyspace, &format!("xack s {long}b 3 3")), ":1");
    assert_eq!(run(&mut keyspace, &format!("xack s {long}b{ids}")), ":3");
    let deleted =
        ["a", "b", "c"].map(|group| run(&mut keyspace, &format!("xgroup delconsumer s {long}{group} {long}y")));
    assert_eq!(deleted, [":2", ":0", ":2"]);
}

#[test]
fn a_reply_that_is_logged_counts_as_outcome() {
    let mut keyspace = limited(RequestLimits { outcome_bytes: 10_000, ..RequestLimits::default() });
    run(&mut keyspace, "setrange k 20000 x");
    let (ticket, script) = (Ticket { run: 1, number: 0 }, "eval return(redis.call('get','k')) 0");
    assert!(run(&mut keyspace, script).starts_with("$20001"));
    assert!(run(&mut keyspace, &format!("once t {script}")).contains("--max-outcome"));
    let args = words(script);
    let outcome = commit(&mut keyspace, |trial| trial.forwarded(ticket, spec_of(&args), &args, Protocol::Resp2));
    assert!(outcome.len() < 1_000 && String::from_utf8_lossy(&outcome).contains("--max-outcome"));
}

#[test]
fn only_a_script_that_compiles_is_kept() {
    for (text, exists) in [("return (", "*1 :0"), ("#!nothing\nreturn", "*1 :0"), ("error('x')", "*1 :1")] {
        let exists_after = |name: &str| {
            let mut keyspace = Keyspace::latest(1);
            assert!(submit(&mut keyspace, &[name.as_bytes(), text.as_bytes(), b"0"]).starts_with('-'));
            run(&mut keyspace, &format!("script exists {}", sha1(text.as_bytes())))
        };
        assert_eq!(["eval", "eval_ro"].map(exists_after), [exists; 2], "{text}");
    }
}

#[test]
fn a_woken_client_pops_from_the_key_that_was_filled_first() {
    for (fill, blocked, popped) in [
        ("'rpush', key, 1", "blpop a none b 0", "*2 $1 b"),
        ("'rpush', key, 1", "blmpop 0 2 a b left", "*2 $1 b"),
        ("'zadd', key, 1, 1", "bzpopmin a b 0", "*3 $1 b"),
    ] {
        let mut keyspace = Keyspace::latest(1);
        eval(&mut keyspace, &format!("for _, key in ipairs{{'b', 'a', 'b'}} do redis.call({fill}) end"));
        let args = words(blocked);
        let retried = keyspace.without_other_types(spec_of(&args), &args).expect("another order");
        let reply = submit(&mut keyspace, &unpack(&retried).expect("a request").0);
        assert!(reply.starts_with(popped), "{blocked}: {reply}");
    }
}

fn snapshot(keyspace: &Keyspace) -> Vec<u8> {
    keyspace.freeze().encode_chunk(0, usize::MAX).0
}

/// A write that may change a value in place, or replace what such writes have changed.
fn random_write(random: &mut StdRng) -> String {
    let lines = [
        "set K 1#",
        "set K 2# px 10#",
        "incr K",
        "hset K f# #",
        "hset K f# # f# # g# #",
        "hset K f# LONG",
        "hsetnx K f# #",
        "hincrby K f# 1",
        "hincrbyfloat K g# 0.5",
        "hdel K f#",
        "pexpire K 10#",
        "del K",
        "rename K k#",
    ];
    let line = if random.random_ratio(1, 100) { "flushdb" } else { lines[random.random_range(0..lines.len())] };
    let line = line.replace("LONG", &"x".repeat(100)).replace('K', "k#");
    line.chars().map(|it| if it == '#' { random.random_range('0'..'3') } else { it }).collect()
}

#[test]
fn changes_in_place_are_undone_and_do_not_reach_a_snapshot() {
    let mut random = StdRng::seed_from_u64(1);
    let (mut keyspace, mut plain) =
        (limited(RequestLimits { outcome_bytes: 2_000, ..Default::default() }), Keyspace::latest(1));
    let too_long = format!("set long {}", "x".repeat(2_000));
    for _ in 0..300 {
        let (before, frozen) = (snapshot(&keyspace), random.random_bool(0.3).then(|| keyspace.freeze()));
        let mut transactions = Vec::new();
        for _ in 0..3 {
            let lines: Vec<String> = (0..3).map(|_| random_write(&mut random)).collect();
            let mut lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            if random.random_bool(0.3) {
                lines.push(&too_long);
            } else {
                for args in lines.iter().map(|line| words(line)) {
                    plain.write(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
                }
            }
            transactions.push(packed(&lines));
        }
        let run = |trial: &mut Trial<'_>| {
            for commands in &transactions {
                trial.request(&EXEC_WRITES, &[b"exec", commands], &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
            }
            assert_eq!(snapshot(trial.keyspace()), snapshot(&plain));
        };
        keyspace.trial(keyspace.clock(), PART_BYTES, run);
        assert_eq!(snapshot(&keyspace), before);
        commit(&mut keyspace, run);
        assert_eq!((snapshot(&keyspace), keyspace.key_bytes()), (snapshot(&plain), plain.key_bytes()));
        assert!(frozen.is_none_or(|frozen| frozen.encode_chunk(0, usize::MAX).0 == before));
    }
}

#[test]
fn prefetching_takes_keys_of_all_types_and_invalid_requests() {
    let mut keyspace = Keyspace::latest(1);
    let fill = "for i = 1, 200 do
        redis.call('set', 'a' .. i, string.rep('x', (i - 1) * 25)) redis.call('hset', 'b' .. i, 'f', i)
        redis.call('rpush', 'c' .. i % 2, i) redis.call('sadd', 'd' .. i, i) redis.call('zadd', 'e' .. i, i, i)
        redis.call('xadd', 'f' .. i, '1', 'f', i) end";
    eval(&mut keyspace, fill);
    assert!(keyspace.gains_from_prefetching(0) && !keyspace.gains_from_prefetching(1));
    let before = snapshot(&keyspace);
    let keys: Vec<String> =
        (0..200).flat_map(|number| ('a'..='g').map(move |kind| format!("{kind}{number}"))).collect();
    keyspace.prefetch(0, keys.iter().map(String::as_bytes));
    for spec in crate::table::all() {
        for rest in ["a1 b1 c1 d1 e1", "2 9 streams f1 0", "t sort a1 store", "t xread", "t eval x 9"] {
            let args = [&[spec.name.as_bytes()], &words(rest)[..]].concat();
            keyspace.prefetch_requests((1..=args.len()).map(|count| (spec, &args[..count])));
        }
    }
    keyspace.trial(keyspace.clock(), PART_BYTES, |trial| {
        let args: [&[u8]; 3] = [b"eval", &fill.replace("'f', i", "'f', -i").replace("'1'", "'2'").into_bytes(), b"0"];
        trial.request(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        assert_ne!(snapshot(trial.keyspace()), before);
    });
    assert_eq!(snapshot(&keyspace), before);
    let reply = run(&mut keyspace, &format!("mget {}a2", "g1 ".repeat(32)));
    assert_eq!(reply, format!("*33 {}$25 {}", "$-1 ".repeat(32), "x".repeat(25)));
}

/// Tries requests on top of entries in flight, which are 10 ms apart. Returns the replies.
fn try_after(keyspace: &mut Keyspace, in_flight: &[&[&str]], lines: &[&str]) -> String {
    let (mut clock, mut bytes, before) = (keyspace.clock(), Vec::new(), snapshot(keyspace));
    let mut next_clock = || {
        clock.advance_to(clock.ms() + 10);
        clock
    };
    let writes = Vec::from_iter(in_flight.iter().map(|lines| packed(lines)));
    let earlier = Vec::from_iter(writes.iter().map(|writes| (next_clock(), &writes[..])));
    keyspace.trial_after(&earlier, next_clock(), PART_BYTES, |trial| {
        for args in lines.iter().map(|line| words(line)) {
            trial.request(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut bytes));
        }
    });
    assert!(snapshot(keyspace) == before, "{in_flight:?} is not undone");
    String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned()
}

#[test]
fn a_trial_sees_the_entries_in_flight_each_at_its_own_time_and_undoes_them() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "set old v");
    run(&mut keyspace, "once known incr n");
    let cases: [(&[&[&str]], &str, &str); 9] = [
        (&[&["incr n", "incr n"], &["incr n"]], "get n", "$1 4"),
        (&[&["#3 set k v px 100"], &[]], "#3 pttl k", ":80"),
        (&[&["pexpire old 5"], &["setnx old w"]], "get old", "$1 w"),
        (&[&["move old 3"]], "#3 get old", "$1 v"),
        (&[&["flushall"]], "dbsize", ":0"),
        (&[&["!token new :7\r\n"]], "once new incr n", ":7"),
        (&[&["once new incr n", "incr n"]], "once new incr n", ":2"),
        (&[&["!token known :7\r\n"]], "once known incr n", ":1"),
        (&[&["watch old 12345678", "set old w"]], "get old", "$1 w"),
    ];
    for (in_flight, line, reply) in cases {
        assert_eq!(try_after(&mut keyspace, in_flight, &[line]), reply, "{in_flight:?}");
    }
}

#[test]
fn a_message_in_flight_is_not_delivered_by_a_trial_and_counts_for_later_random_choices() {
    let mut keyspace = Keyspace::latest(1);
    keyspace.channels().by_name.insert(b"news"[..].into(), [1].into());
    run(&mut keyspace, &format!("sadd s{}", String::from_iter((0..100).map(|number| format!(" {number}")))));
    let [published, deleted] = ["publish news text", "del none"]
        .map(|first| try_after(&mut keyspace, &[&[first, "spop s 95"]], &["smembers s"]));
    assert_eq!(published, deleted);
    assert_eq!(keyspace.channels().take_messages().count(), 0);
}

#[test]
fn a_request_at_a_limit_undoes_neither_the_entries_in_flight_nor_the_requests_before_it() {
    let mut keyspace = limited(RequestLimits { outcome_bytes: 500, ..RequestLimits::default() });
    let stopped = "eval while(true)do(redis.call)('incr','n')end 0";
    let lines = ["incr n", "#3 set k v px 100", stopped, "incr n", stopped, "get n", "#3 pttl k", "pttl early"];
    let replies = try_after(&mut keyspace, &[&["incr n", "set early v px 100"]], &lines);
    assert!(replies.starts_with(":2 +OK -ERR") && replies.ends_with("changed nothing $1 3 :100 :90"), "{replies}");
}

#[test]
fn with_full_memory_a_request_that_removes_something_may_add_1_kib() {
    let mut verdicts = Vec::new();
    for bytes in 1_020..1_030 {
        let [mut free, mut full] = [(); 2].map(|()| Keyspace::latest(1));
        [&mut free, &mut full].into_iter().for_each(|it| _ = run(it, "set a v"));
        let (before, script) =
            (free.used_memory(), format!("redis.call('del', 'a') redis.call('set', 'b', ('v'):rep({bytes}))"));
        full.set_limits(RequestLimits { max_memory: Some(1), ..RequestLimits::default() });
        eval(&mut free, &script);
        verdicts.push((free.used_memory() - before, eval(&mut full, &script).starts_with("-OOM")));
    }
    assert!(verdicts.iter().all(|(added, is_refused)| *is_refused == (*added > 1_024)), "{verdicts:?}");
    assert!(verdicts.contains(&(1_024, false)) && verdicts.contains(&(1_025, true)), "{verdicts:?}");
}

#[test]
fn a_request_may_log_as_much_as_the_limit_for_outcomes() {
    // The log gets the request itself, which takes 15 bytes.
    for (outcome_bytes, start) in [(15, ":1"), (14, "-ERR the request has reached the size limit")] {
        let mut keyspace = limited(RequestLimits { outcome_bytes, ..RequestLimits::default() });
        run(&mut keyspace, "set from v");
        let reply = run(&mut keyspace, "copy from new");
        assert!(reply.starts_with(start), "{reply}");
    }
}

#[test]
fn arguments_have_the_limits_of_the_manual() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "sadd s a");
    let (token, number) =
        (|bytes| format!("once {} incr n", "t".repeat(bytes)), |bytes| format!("incrbyfloat n {:0>bytes$}", 1));
    for (within, beyond) in [
        (token(128), token(129)),
        (number(400), number(401)),
        ("copy n n db 15".to_owned(), "copy n n db 16".to_owned()),
        ("setrange long 16777215 x".to_owned(), "setrange long 16777216 x".to_owned()),
        ("setbit long 134217727 1".to_owned(), "setbit long 134217728 1".to_owned()),
    ] {
        assert_eq!(
            [&within, &beyond].map(|line| run(&mut keyspace, line).starts_with('-')),
            [false, true],
            "{within:.30}"
        );
    }
    assert!(run(&mut keyspace, "srandmember s -1048577").ends_with("down to -1048576"));
}

#[test]
fn a_trial_sees_the_scripts_in_flight_and_leaves_this_members_cache() {
    let mut keyspace = Keyspace::latest(1);
    let cached = keyspace.script_cache().add(b"return(2)");
    let (keep, exists) =
        (format!("{} load return(1)", KEEP_SCRIPT.name), format!("script exists {}", sha1(b"return(1)")));
    assert_eq!(try_after(&mut keyspace, &[&[&keep]], &[&exists]), "*1 :1");
    assert_eq!(try_after(&mut keyspace, &[&[&keep], &[FORGET_SCRIPTS.name]], &[&exists]), "*1 :0");
    assert!(keyspace.script_cache().has(&cached));
}

#[test]
fn a_read_counts_ttls_and_idle_times_up_to_its_own_moment() {
    let mut keyspace = Keyspace::latest(1);
    for line in ["set k v px 2000", "xadd s 1 f v", "xgroup create s g 0", "xreadgroup group g c streams s >"] {
        run(&mut keyspace, line);
    }
    for (line, now_ms, end) in [
        ("pttl k", 501, ":1499"),
        ("ttl k", 500, ":2"),
        ("ttl k", 501, ":1"),
        ("xpending s g idle 70 - + 1", 70, "c :70 :1"),
        ("xpending s g idle 70 - + 1", 69, "*0"),
        ("xinfo consumers s g", 70, "idle :70"),
    ] {
        let mut bytes = Vec::new();
        keyspace.read(spec_of(&words(line)), &words(line), now_ms, &mut Reply::new(Protocol::Resp2, &mut bytes));
        let reply = String::from_utf8_lossy(&bytes).replace("\r\n", " ");
        assert!(reply.trim_end().ends_with(end), "{line} at {now_ms} ms: {reply}");
    }
}
