//! Tests of how long `ONCE` remembers its tokens, what it compares, and what the tokens cost.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::execution::trial_tests::{commit, submit};
use super::tests::{exec, restore, run, snapshot_chunks};
use super::*;
use crate::op::Op;
use crate::script::sha1;
use crate::{DiskRoom, Kind, Protocol, look_up, pack, table};

const FIVE_MINUTES_MS: u64 = 300_000;
const GONE: &str = "-ERR the write with this token has run, but its reply is no longer kept";
const REUSED: &str = "-ERR this token was used with another command or other arguments, and its first write has run";

/// The two ways of a request: into the log as it is, or through a trial.
const WAYS: [fn(&mut Keyspace, &str) -> String; 2] = [run, tried];

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn tried(keyspace: &mut Keyspace, line: &str) -> String {
    submit(keyspace, &words(line))
}

fn upgrade(keyspace: &mut Keyspace, version: u32) {
    let mut clock = keyspace.clock();
    clock.upgrade_to(version);
    keyspace.set_clock(clock);
}

fn of_version(version: u32) -> Keyspace {
    let mut keyspace = Keyspace::new(1);
    upgrade(&mut keyspace, version);
    keyspace
}

fn snapshot(keyspace: &Keyspace) -> Vec<u8> {
    snapshot_chunks(keyspace, usize::MAX).concat()
}

fn through_snapshot(keyspace: &Keyspace) -> Keyspace {
    restore(&snapshot_chunks(keyspace, 100)).expect("a snapshot")
}

/// Adds a token whose reply has `bytes` bytes.
fn add_reply(keyspace: &mut Keyspace, token: &str, bytes: usize) {
    keyspace.write(
        crate::find_write(b"!token").expect("a write"),
        &[b"!token", token.as_bytes(), &vec![b'x'; bytes]],
        &mut Reply::new(Protocol::Resp2, &mut Vec::new()),
    );
}

/// Adds a token that leaves no room for the replies of earlier ones.
fn crowd_out(keyspace: &mut Keyspace, token: &str) {
    add_reply(keyspace, token, 16 << 20);
}

fn add_tokens(keyspace: &mut Keyspace, count: usize) {
    (0..count).for_each(|number| add_reply(keyspace, &format!("{number:036}"), 5));
}

#[test]
fn a_token_is_remembered_for_five_minutes_and_keeps_a_short_reply() {
    for way in WAYS {
        let mut keyspace = Keyspace::latest(1);
        keyspace.set_time(1_000);
        let (short, long) = ("once short incrby a 999999999", "once long incrby b 1000000000");
        assert_eq!([short, long].map(|line| way(&mut keyspace, line)), [":999999999", ":1000000000"]);
        crowd_out(&mut keyspace, "large");
        run(&mut keyspace, "flushall");
        keyspace.set_time(999 + FIVE_MINUTES_MS);
        keyspace = through_snapshot(&keyspace);
        assert_eq!([short, long].map(|line| way(&mut keyspace, line)), [":999999999", GONE]);
        assert_eq!((keyspace.len(), keyspace.next_cleanup_ms()), (0, Some(1_000 + FIVE_MINUTES_MS)));
        keyspace.set_time(1_000 + FIVE_MINUTES_MS);
        assert_eq!((keyspace.token_count(), keyspace.next_cleanup_ms()), (1, None));
        assert_eq!(way(&mut keyspace, long), ":1000000000");
    }
}

#[test]
fn the_last_65536_tokens_keep_their_replies_at_any_age() {
    for version in [8, 9] {
        let mut keyspace = of_version(version);
        run(&mut keyspace, "once first incrby a 1000000000");
        run(&mut keyspace, "once second incrby b 1000000000");
        keyspace.set_time(1_000 * FIVE_MINUTES_MS);
        add_tokens(&mut keyspace, 65_535);
        assert_eq!(run(&mut keyspace, "once second incrby b 1000000000"), ":1000000000");
        assert_eq!(run(&mut keyspace, "once first incrby a 1000000000"), ":2000000000");
        assert_eq!((keyspace.token_count(), keyspace.token_memory()), (65_536, 0));
    }
}

#[test]
fn below_version_9_only_16_mib_of_tokens_are_kept_and_the_formats_are_the_old_ones() {
    let mut keyspace = of_version(8);
    let fitting = (8 << 20) - 129;
    for (token, bytes, count) in [("a", fitting, 1), ("b", fitting, 2), ("c", 0, 2), ("d", 17 << 20, 1), ("e", 0, 1)] {
        add_reply(&mut keyspace, token, bytes);
        assert_eq!((keyspace.token_count(), keyspace.used_memory(), keyspace.next_cleanup_ms()), (count, 0, None));
    }
    let args = words("once t del k");
    let outcome = commit(&mut keyspace, |trial| {
        trial.request(look_up(&args).expect("a command"), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
    });
    let packed = |line| {
        let mut bytes = Vec::new();
        pack(&words(line), &mut bytes);
        bytes
    };
    assert_eq!(outcome, [packed("del k"), packed("!token t :0\r\n")].concat());
    run(&mut keyspace, "!token malformed :0\r\n abcd");
    assert!(snapshot(&keyspace).ends_with(&packed("o t :0\r\n")));
    assert_eq!(WAYS.map(|way| way(&mut keyspace, "once t incr other")), [":0", ":0"]);
}

#[test]
fn earlier_tokens_match_any_command_and_their_five_minutes_begin_with_the_upgrade() {
    let mut keyspace = of_version(8);
    run(&mut keyspace, "once old incr a");
    keyspace.set_time(10 * FIVE_MINUTES_MS);
    let mut members = [through_snapshot(&keyspace), keyspace];
    for keyspace in &mut members {
        keyspace.set_time(20 * FIVE_MINUTES_MS);
        upgrade(keyspace, 9);
        assert_eq!(run(keyspace, "once old del b"), ":1");
        crowd_out(keyspace, "large");
        keyspace.set_time(21 * FIVE_MINUTES_MS - 1);
        assert_eq!(run(&mut through_snapshot(keyspace), "once old del b"), ":1");
        assert_eq!(keyspace.next_cleanup_ms(), Some(21 * FIVE_MINUTES_MS));
    }
    assert!(snapshot(&members[0]) == snapshot(&members[1]), "the members differ");
}

/// What a second request with the same token is.
#[derive(Clone, Copy, PartialEq)]
enum Second {
    Retry,
    /// A token of log version 9 takes it for a retry.
    OtherArguments,
    OtherWrite,
}

#[test]
fn a_token_belongs_to_its_words_or_to_its_keys_if_it_is_from_version_9() {
    use Second::*;
    let by_sha1 = |text: &[u8]| format!("once t evalsha {} 1 a", sha1(text));
    let cases = [
        ("once t set a 1", "ONCE t SET a 1", Retry),
        ("once t set a 1", "once t set a 2", OtherArguments),
        ("once t set a 1", "once t set a 1 nx", OtherArguments),
        ("once t set a paid", "once t set a PAID", OtherArguments),
        ("once t incrby a 5", "once t incrby a -5", OtherArguments),
        ("once t rpush a b c", "once t rpush a bc", OtherArguments),
        ("once t lpop a", "once t lpop a 2", OtherArguments),
        ("once t publish a 1", "once t publish b 1", OtherArguments),
        ("once t set a 1", "once t set b 1", OtherWrite),
        ("once t set a 1", "once t append a 1", OtherWrite),
        ("once t set a 1", "#1 once t set a 1", OtherWrite),
        ("once t mset a 1 b 2", "once t mset a 3 b 4", OtherArguments),
        ("once t mset a 1 b 2", "once t mset a 1 c 2", OtherWrite),
        ("once t del a b", "once t del ab", OtherWrite),
        ("once t del a b", "once t del a", OtherWrite),
        ("once t lmove a b left left", "once t lmove b a left left", OtherWrite),
        ("once t lmpop 1 a left", "once t lmpop 1 a right count 2", OtherArguments),
        ("once t lmpop 1 a left", "once t lmpop 1 b left", OtherWrite),
        ("once t zunionstore a 1 b", "once t zunionstore a 1 c", OtherWrite),
        ("once t sort a store b", "once t sort a store c", OtherWrite),
        ("once t xadd a maxlen ~ 5 * f v", "once t XADD a maxlen ~ 5 * f v", Retry),
        ("once t xgroup create a g $ mkstream", "once t XGROUP CREATE a g $ mkstream", Retry),
        ("once t xgroup create a g $ mkstream", "once t xgroup create a h 0", OtherArguments),
        ("once t xgroup create a g $ mkstream", "once t xgroup create b g $ mkstream", OtherWrite),
        ("once t xgroup create a g $ mkstream", "once t xgroup destroy a g", OtherWrite),
        ("once t xreadgroup group g c streams a >", "once t xreadgroup group g c streams b >", OtherWrite),
        ("once t eval return(7) 1 a", &by_sha1(b"return(7)"), Retry),
        (
            "once t eval return(7) 1 a",
            &by_sha1(b"return(7)").to_uppercase().replace(" T ", " t ").replace(" 1 A", " 1 a"),
            Retry,
        ),
        ("once t eval return(7) 1 a", &by_sha1(b"return(8)"), OtherArguments),
        ("once t eval return(7) 1 a", "once t eval return(8) 1 a", OtherArguments),
        ("once t eval return(7) 1 a", "once t eval return(7) 1 a other", OtherArguments),
        ("once t eval return(7) 1 a", "once t eval return(7) 1 b", OtherWrite),
        ("once t eval return(7) 1 a", "once t fcall f 1 a", OtherWrite),
    ];
    for (first, second, kind) in cases {
        for (first_way, versions) in WAYS.into_iter().flat_map(|way| [[9, 9], [9, 10], [10, 10]].map(|it| (way, it))) {
            let mut keyspace = of_version(versions[0]);
            let reply = first_way(&mut keyspace, first);
            upgrade(&mut keyspace, versions[1]);
            let before = snapshot(&keyspace);
            keyspace = through_snapshot(&keyspace);
            let is_retry = kind == Retry || kind == OtherArguments && versions[0] == 9;
            let expected = if is_retry { &reply } else { REUSED };
            assert_eq!(first_way(&mut keyspace, second), expected, "{versions:?}: {first}; {second}");
            assert_eq!(first_way(&mut keyspace, first), reply, "{versions:?}: {first}");
            assert!(WAYS.iter().all(|way| way(&mut keyspace, first) != REUSED), "{versions:?}: {first}");
            assert!(snapshot(&keyspace) == before, "{second} has changed something");
        }
    }
    let mut keyspace = Keyspace::latest(1);
    assert_eq!(tried(&mut keyspace, &exec(&["once t incr a", "once t incr b"], &[])), format!("*2 :1 {REUSED}"));
    crowd_out(&mut keyspace, "large");
    assert_eq!(run(&mut through_snapshot(&keyspace), "once t incr b"), REUSED);
}

#[test]
fn each_write_can_be_retried_across_the_format_upgrade_and_then_each_of_its_words_counts() {
    let library = "#!lua name=l\nredis.register_function('1', function() return 1 end)";
    // `EVALSHA` needs a real SHA-1, and `SORT` needs `STORE`, so the test above has those.
    let writes = table::all().iter().filter(|spec| spec.kind == Kind::Write);
    let writes = writes.filter(|spec| spec.op != Op::Container && !matches!(spec.name, "once" | "evalsha" | "sort"));
    let mut refused = Vec::new();
    for (spec, database) in writes.flat_map(|spec| [(spec, ""), (spec, "#3 ")]) {
        // A command that fails on these arguments uses up its token too.
        let count = spec.arity.unsigned_abs() as usize + if spec.arity < 0 { 2 } else { 0 };
        let arguments = vec!["1"; count - spec.name.split('|').count()];
        let line = |token, arguments: &[&str]| {
            format!("{database}once {token} {} {}", spec.name.replace('|', " "), arguments.join(" "))
                .trim_end()
                .to_owned()
        };
        let (old, new) = (line("old", &arguments), line("new", &arguments));
        let mut keyspace = of_version(9);
        submit(&mut keyspace, &[b"function", b"load", library.as_bytes()]);
        let reply = tried(&mut keyspace, &old);
        if keyspace.replicated.tokens.find(b"old").is_none() {
            refused.push((spec.name, reply));
            continue;
        }
        upgrade(&mut keyspace, 10);
        assert_eq!(tried(&mut keyspace, &old), reply, "{old}");
        assert_eq!(tried(&mut keyspace, &new), tried(&mut keyspace, &new), "{new}");
        for at in 0..arguments.len() {
            let mut other = arguments.clone();
            other[at] = "2";
            assert_eq!(tried(&mut keyspace, &line("new", &other)), REUSED, "{new}: {other:?}");
        }
    }
    assert_eq!(refused, []);
}

/// Stored logs and snapshots have these hashes.
#[test]
fn the_hashes_of_tokens_and_of_commands_never_change() {
    for (version, line, fingerprint) in [
        (9, "#3 once token del a b", "d31ab9bf"),
        (10, "#3 once token del a b", "9ccb6ea3"),
        (10, "once token eval return(0) 1 a b", "4be2e298"),
    ] {
        let mut keyspace = of_version(version);
        run(&mut keyspace, line);
        crowd_out(&mut keyspace, "large");
        assert_eq!(
            crate::number::hex(&snapshot_chunks(&keyspace, 1)[1]),
            format!("06016f00105c1d12b74978cc5d057ce28a1173548a043a300d0a08000000000000000004{fingerprint}")
        );
    }
}

/// Scripts and tokens store these replies, so a held member must write them as 0.13.0 does.
#[test]
fn each_command_writes_scores_with_17_digits_until_the_format_upgrade() {
    let lines = "zscore z m, zmscore z m, zincrby z 0 m, zadd z incr 0 m, zrank z m withscore, zrevrank z m withscore, \
        zrange z 0 0 withscores, zrevrange z 0 0 withscores, zrangebyscore z 0 20 withscores, \
        zrevrangebyscore z 20 0 withscores, zrandmember z 1 withscores, zscan z 0, zunion 1 z withscores, \
        zinter 1 z withscores, zdiff 1 z withscores, zpopmin z, zpopmax z 1, zmpop 1 z min, bzpopmin z 0, bzpopmax z 0, \
        bzmpop 0 1 z max, eval return{double=19.99} 0";
    for (version, score) in [(9, "19.989999999999998"), (10, "19.99")] {
        for line in lines.split(", ") {
            let mut keyspace = of_version(version);
            run(&mut keyspace, "zadd z 19.99 m");
            let reply = run(&mut keyspace, line);
            assert!(reply.ends_with(score), "version {version}: {line}: {reply}");
        }
    }
}

#[test]
fn a_score_keeps_the_text_of_the_version_in_which_it_was_stored() {
    let copy = "eval redis.call('set','copy',redis.call('zscore','z','m'))return{double=0.1} 0";
    for way in WAYS {
        // The two ways have different protocols.
        let text = |keyspace: &mut Keyspace, line| way(keyspace, line).rsplit([' ', ',']).next().map(str::to_owned);
        let mut keyspace = of_version(9);
        assert_eq!(text(&mut keyspace, "once old zincrby z 19.99 m").as_deref(), Some("19.989999999999998"));
        assert_eq!(text(&mut keyspace, copy).as_deref(), Some("0.10000000000000001"));
        upgrade(&mut keyspace, 10);
        for line in ["once old zincrby z 19.99 m", "get copy"] {
            assert_eq!(text(&mut keyspace, line).as_deref(), Some("19.989999999999998"));
        }
        assert_eq!(text(&mut keyspace, copy).as_deref(), Some("0.1"));
        for line in ["once new zincrby z 0 m", "get copy"] {
            assert_eq!(text(&mut keyspace, line).as_deref(), Some("19.99"));
        }
    }
}

#[test]
fn tokens_beyond_16_mib_count_as_used_memory_but_never_fail_their_own_command() {
    let limit = |keyspace: &mut Keyspace, max| {
        keyspace.set_limits(RequestLimits { max_memory: Some(max), ..RequestLimits::default() })
    };
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "rpush queue a b c d");
    run(&mut keyspace, "set lock owner");
    add_tokens(&mut keyspace, 1_000);
    let keys = keyspace.used_memory();
    assert_eq!(keyspace.token_memory(), 0);
    crowd_out(&mut keyspace, "large");
    assert_eq!(keyspace.used_memory(), keys + 64_000);

    limit(&mut keyspace, keys + 63_999);
    for line in ["set a 1", "once refused set a 1", "once refused eval redis.call('set','a',1) 0"] {
        assert!(tried(&mut keyspace, line).starts_with("-OOM"), "{line}");
    }
    assert_eq!(keyspace.token_count(), 1_001, "a refused write leaves its token unused");

    // The reply and the next token fill the 16 MiB exactly, so each further token counts.
    let refill = |keyspace: &mut Keyspace, token: &str| add_reply(keyspace, token, (16 << 20) - 2 * (128 + 1) - 5);
    refill(&mut keyspace, "r");
    let mut alone = through_snapshot(&keyspace);
    let script = "eval redis.call('set','a',1)return(1) 0";
    tried(&mut alone, script);
    limit(&mut keyspace, alone.used_memory());
    assert_eq!(tried(&mut keyspace, &format!("once s {script}")), ":1");
    assert!(keyspace.used_memory() > alone.used_memory());

    refill(&mut keyspace, "q");
    limit(&mut keyspace, 1);
    assert_eq!(tried(&mut keyspace, "once 1 lpop queue"), "$1 a");
    assert_eq!(tried(&mut keyspace, "once 2 lmove queue active left left"), "$1 b");
    assert_eq!(tried(&mut keyspace, "once 3 eval return(redis.call('del','lock')) 0"), ":1");
}

#[test]
fn a_queue_drains_however_much_memory_the_tokens_take() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "rpush queue a b");
    add_tokens(&mut keyspace, 270_000);
    crowd_out(&mut keyspace, "large");
    keyspace.set_limits(RequestLimits { max_memory: Some(1_000), ..RequestLimits::default() });
    assert!(keyspace.used_memory() > 1_000 + MAX_VALUE_BYTES);
    assert_eq!(tried(&mut keyspace, "lmove queue active left left"), "$1 a");
}

#[test]
fn tokens_take_only_their_share_of_a_disk_without_room() {
    let on_full_disk = |keyspace: &mut Keyspace, token_bytes, line: &str| {
        let (args, mut reply) = (words(line), Vec::new());
        keyspace.trial(keyspace.clock(), 1 << 20, |trial| {
            let no_room =
                DiskRoom { for_growth: 0, for_others: 0, small_bytes: 4_096, token_bytes, free_bytes: 1 << 20 };
            (trial.lacks_disk, trial.disk_room) = (true, no_room);
            trial.request(look_up(&args).expect("a command"), &args, &mut Reply::new(Protocol::Resp2, &mut reply));
        });
        !reply.starts_with(b"-MISCONF")
    };
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, &format!("once known set large {}", "x".repeat(1_000)));
    run(&mut keyspace, "set lock owner");
    add_tokens(&mut keyspace, 1_000);
    for (token_bytes, line, runs) in [
        (1 << 20, "once new pexpire lock 1000", true),
        (1_000, "once new pexpire lock 1000", false),
        (1_000, "once new del missing", false),
        (1_000, "once new del large", true),
        (1_000, "once known set large x", true),
        (1_000, "pexpire lock 1000", true),
    ] {
        assert_eq!(on_full_disk(&mut keyspace, token_bytes, line), runs, "{token_bytes}: {line}");
    }
}

#[test]
fn an_older_token_takes_about_64_bytes_and_goes_in_small_steps() {
    const COUNT: usize = 100_000;
    let mut keyspace = Keyspace::latest(1);
    let added = allocation_counter::measure(|| {
        add_tokens(&mut keyspace, COUNT);
        crowd_out(&mut keyspace, "large");
        add_reply(&mut keyspace, "small", 5);
    });
    assert!(added.bytes_current <= 68 * COUNT as i64, "{} bytes", added.bytes_current);
    let mut copy = None;
    let copied = allocation_counter::measure(|| copy = Some(keyspace.freeze()));
    assert!(copied.bytes_total < 1_000, "a copy takes {} bytes", copied.bytes_total);
    let freed = allocation_counter::measure(|| {
        while keyspace.next_cleanup_ms().is_some() {
            let before = keyspace.token_count();
            keyspace.set_time(FIVE_MINUTES_MS);
            assert!((1..=4_000).contains(&(before - keyspace.token_count())));
        }
        let mut copy = copy.expect("it was made");
        let steps = std::iter::from_fn(|| copy.free_some().then_some(())).count();
        assert!(steps >= COUNT / 40_000, "the copy is freed in {steps} steps");
    });
    assert!(added.bytes_current + freed.bytes_current < 2_000, "{added:?}, {freed:?}");
}

#[test]
fn trials_and_snapshots_do_not_change_what_is_remembered() {
    for (seed, version) in [(1, 8), (2, 9), (3, 9)] {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut plain, mut leader) = (of_version(version), of_version(version));
        for step in 0..600 {
            let line = format!("once t{} incrby k{} 600000000", rng.random_range(0..60), rng.random_range(0..2));
            let mut clock = plain.clock();
            clock.advance_to(clock.ms() + rng.random_range(0..20_000));
            // This trial is not logged. It forgets tokens by their age, and for a large reply.
            let mut in_flight = Vec::new();
            pack(&words(&line), &mut in_flight);
            if step % 100 == 30 {
                pack(&[b"!token", b"undone", &vec![b'x'; 16 << 20]], &mut in_flight);
            }
            let mut later = clock;
            later.advance_to(clock.ms() + rng.random_range(0..FIVE_MINUTES_MS));
            leader.trial_after(&[(clock, &in_flight)], later, 1 << 20, |_| {});
            for keyspace in [&mut plain, &mut leader] {
                if step % 100 == 50 {
                    crowd_out(keyspace, &format!("large{step}"));
                }
                keyspace.set_clock(clock);
            }
            assert_eq!(tried(&mut leader, &line), run(&mut plain, &line), "seed {seed}, step {step}");
            if step % 100 == 99 {
                assert!(snapshot(&leader) == snapshot(&plain), "seed {seed}, step {step}");
                leader = through_snapshot(&leader);
            }
        }
    }
}

#[test]
fn a_snapshot_with_a_duplicated_or_misplaced_token_is_refused() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "once older del a");
    crowd_out(&mut keyspace, "large");
    run(&mut keyspace, "once recent del a");
    let chunks = snapshot_chunks(&keyspace, 1);
    let load = |order: &[usize]| restore(&Vec::from_iter(order.iter().map(|at| chunks[*at].clone()))).is_ok();
    assert_eq!([&[0, 1, 2, 3][..], &[0, 1, 1], &[0, 3, 3], &[0, 3, 1]].map(load), [true, false, false, false]);
}
