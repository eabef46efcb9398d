//! Tests of trials and outcomes on a keyspace alone: a trial changes nothing, and its outcome gives the trial's state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::member::clients::Load;
use crate::member::{Batch, run_without_replies};
use crate::redis::database::split_prefix;
use crate::redis::script::sha1;
use crate::redis::transaction::{EXEC_WRITES, SCRIPT_READ, SHORT_EXEC, fits_short_transaction};
use crate::redis::{Keyspace, Protocol, Reply, RequestLimits, Stopwatch, find, find_write, look_up, pack};

pub(super) type Words = Vec<Vec<u8>>;

pub(super) fn words(line: &str) -> Words {
    line.split(' ').map(|word| word.into()).collect()
}

pub(super) fn eval(script: &str) -> Words {
    vec!["eval".into(), script.into(), "0".into()]
}

fn packed(commands: &[Words]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands {
        pack(&command.iter().map(Vec::as_slice).collect::<Vec<_>>(), &mut bytes);
    }
    bytes
}

pub(super) fn exec(commands: &[Words], watches: &[Words]) -> Words {
    vec!["exec".into(), packed(commands), packed(watches)]
}

fn snapshot(keyspace: &Keyspace) -> Vec<u8> {
    keyspace.freeze().encode_chunk(0, usize::MAX).0
}

/// A keyspace whose stopwatch advances by a millisecond at each reading, with a time limit of 100 readings.
fn limited(max_memory: Option<usize>) -> Keyspace {
    let readings = AtomicU64::new(0);
    let mut keyspace = Keyspace::latest(1);
    keyspace.set_limits(RequestLimits {
        time: Duration::from_millis(100),
        max_memory,
        outcome_bytes: 100_000,
        stopwatch: Stopwatch::new(move || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed))),
    });
    keyspace
}

pub(super) struct Tried {
    pub(super) replies: Vec<String>,
    /// The snapshot at the end of the trial.
    state: Vec<u8>,
    pub(super) entries: Vec<Batch>,
}

/// Tries requests 10 ms after the last entry.
pub(super) fn try_out(keyspace: &mut Keyspace, requests: &[Words], part_bytes: usize) -> Tried {
    crate::member::log::compare_snapshots();
    let first = Batch { at_ms: keyspace.time_ms() + 10, requests: [].into() };
    let mut clock = keyspace.clock();
    first.update_clock(&mut clock);
    let (mut replies, mut state) = (Vec::new(), Vec::new());
    let parts = keyspace.trial(clock, part_bytes, |trial| {
        for request in requests {
            let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
            let plain = split_prefix(&args).1;
            let spec = match plain[0] {
                b"exec" => &EXEC_WRITES,
                b"script" => &SCRIPT_READ,
                name => find_write(name).unwrap_or_else(|| look_up(plain).expect("a command")),
            };
            let mut bytes = Vec::new();
            trial.request(spec, &args, &mut Reply::new(Protocol::Resp2, &mut bytes));
            replies.push(String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned());
        }
        state = snapshot(trial.keyspace());
    });
    Tried { replies, state, entries: first.with_outcome(parts).into() }
}

/// Tries requests, applies their outcome, and returns their replies.
fn commit(keyspace: &mut Keyspace, requests: &[Words]) -> Vec<String> {
    let tried = try_out(keyspace, requests, 1 << 20);
    tried.entries.iter().for_each(|entry| run_without_replies(keyspace, entry));
    tried.replies
}

pub(super) fn one(keyspace: &mut Keyspace, request: Words) -> String {
    commit(keyspace, &[request]).remove(0)
}

#[test]
fn a_transaction_ends_its_watch_even_at_a_limit() {
    let (mut keyspace, watch) = (limited(None), [words("watch key 12345678")]);
    assert_eq!(one(&mut keyspace, watch[0].clone()), "+OK");
    assert!(one(&mut keyspace, exec(&vec![words("incr n"); 101], &watch)).contains("the time limit"));
    assert_eq!(one(&mut keyspace, exec(&[words("incr n")], &watch)), "*-1");
}

const COMMANDS: &[&str] = &[
    "set K V",
    "set K V px 25",
    "append K V",
    "incr K",
    "del K",
    "rename K K",
    "pexpire K 15",
    "persist K",
    "rpush K V V",
    "lpop K",
    "lmove K K left right",
    "lrem K 0 V",
    "sadd K V V V",
    "spop K",
    "spop K 2",
    "sunionstore K K K",
    "zadd K 1 V 2 V",
    "zunionstore K 2 K K",
    "zpopmin K",
    "hset K V V",
    "hsetex K px 15 fields 2 1 V V V",
    "hsetex K px 25 fields 2 2 V V V",
    "hdel K 1 2",
    "hpersist K fields 1 1",
    "hgetex K px V fields 2 1 2",
    "xadd K * V V",
    "xadd K maxlen ~ 2 * f V",
    "xtrim K minid ~ V",
    "xgroup create K g 0 mkstream",
    "xreadgroup group g c streams K >",
    "setrange K 5000 V",
    "setbit K V 1",
    "setbit K 50000 1",
    "bitfield K incrby u8 #V V incrby u8 #5000 V",
    "bitop xor K K K",
    "pfadd K V V",
    "pfmerge K K",
    "copy K K replace",
    "copy K K db 3",
    "move K 2",
    "sort K desc",
    "sort K by k* get k* get # store K",
    "delifeq K V",
    "delex K ifne V",
    "set K V ifdne 65cd25028f98f158 get",
    "digest K",
    "increx K byfloat 0.5 ubound V saturate",
    "msetex 2 K V K V xx keepttl",
    "srandmember K",
    "randomkey",
    "publish K V",
    "flushdb",
];

fn random_command(rng: &mut Xoshiro256PlusPlus) -> Words {
    let template = COMMANDS.choose(rng).expect("there are some");
    let fill = |word: &str| match word {
        "K" => format!("k{}", rng.random_range(0..8)).into(),
        "V" => rng.random_range(0..20).to_string().into(),
        _ => word.into(),
    };
    template.split(' ').map(fill).collect()
}

fn random_script(rng: &mut Xoshiro256PlusPlus) -> Words {
    let mut text = String::new();
    for _ in 0..rng.random_range(1..6) {
        let command = match rng.random_ratio(1, 8) {
            true => words(["select 0", "select 2", "flushall"].choose(rng).expect("there are some")),
            false => random_command(rng),
        };
        let quoted: Vec<_> = command.iter().map(|it| format!("'{}'", it.escape_ascii())).collect();
        text += &format!("redis.pcall({}) ", quoted.join(","));
    }
    let endings = ["", "", "error('late')", "for i = 1, 200 do redis.call('incr', 'spin') end"];
    eval(&(text + endings.choose(rng).expect("there are some")))
}

fn random_request(rng: &mut Xoshiro256PlusPlus) -> Words {
    let watch = words(&format!("watch k{} 0000000{}", rng.random_range(0..3), rng.random_range(0..2)));
    match rng.random_range(0..10) {
        0 | 1 => random_script(rng),
        2 => exec(&[random_command(rng), random_script(rng), random_command(rng)], &[watch][..rng.random_range(0..2)]),
        3 => watch,
        4 => [words(&format!("once t{}", rng.random_range(0..30))), random_script(rng)].concat(),
        5 => [words("#3"), random_command(rng)].concat(),
        6 if rng.random_ratio(1, 3) => {
            words(["script flush", "script load return"].choose(rng).expect("there are some"))
        }
        _ => random_command(rng),
    }
}

#[test]
fn a_trial_changes_nothing_and_its_outcome_gives_its_state() {
    let (mut stopped, mut refused, mut split) = (0, 0, 0);
    for seed in 0..40 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut leader = limited((seed % 2 == 0).then_some(6_000));
        let mut follower = Keyspace::latest(1);
        for _ in 0..30 {
            let requests: Vec<_> = (0..rng.random_range(1..8)).map(|_| random_request(&mut rng)).collect();
            let (before, bytes, expiry) = (snapshot(&leader), leader.bytes(), leader.next_expiry_ms());
            let tried = try_out(&mut leader, &requests, rng.random_range(10..2_000));
            assert!(snapshot(&leader) == before, "seed {seed}");
            assert_eq!((leader.bytes(), leader.next_expiry_ms()), (bytes, expiry), "seed {seed}");
            for entry in &tried.entries {
                // The follower gets each state as a snapshot, also between two parts.
                let mut restored = Keyspace::new(0);
                restored.load_chunk(&snapshot(&follower)).expect("a snapshot");
                follower = restored;
                run_without_replies(&mut follower, entry);
                run_without_replies(&mut leader, entry);
            }
            assert!(snapshot(&leader) == tried.state, "seed {seed}");
            assert!(snapshot(&follower) == tried.state, "seed {seed}");
            let count = |text| tried.replies.iter().filter(|it| it.contains(text)).count();
            stopped += count("time limit");
            refused += count("OOM");
            split += usize::from(tried.entries.len() > 1);
        }
    }
    assert!(stopped > 50 && refused > 50 && split > 50, "{stopped}, {refused}, {split}");
}

#[test]
fn a_short_transaction_has_the_same_effect_with_a_trial_and_without_and_for_any_member() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let [mut tried, mut origin, mut other] = [1; 3].map(Keyspace::latest);
    let fits = |command: &Words| {
        let args = Vec::from_iter(command.iter().map(Vec::as_slice));
        fits_short_transaction(look_up(&args).expect("a command"), &args)
    };
    for _ in 0..300 {
        let mut commands = Vec::from_iter((0..12).map(|_| random_command(&mut rng)).filter(fits));
        commands.extend(["pttl k1", "exists k2", "#3 incr k0"].map(words));
        let request = [SHORT_EXEC.name.into(), packed(&commands)];
        let batch = Batch { at_ms: tried.time_ms() + 10, requests: packed(&[request.to_vec()]).into() };
        run_without_replies(&mut other, &batch);
        run_without_replies(&mut origin, &Batch { requests: [].into(), ..batch });
        let mut reply = Vec::new();
        origin.write(&SHORT_EXEC, &[&request[0], &request[1]], &mut Reply::new(Protocol::Resp2, &mut reply));
        assert_eq!(String::from_utf8_lossy(&reply).replace("\r\n", " ").trim_end(), one(&mut tried, request.into()));
        assert!(snapshot(&origin) == snapshot(&other));
    }
    assert_eq!(other.statistics().commands().count() as u64 + other.statistics().hits.get(), 0);
}

#[test]
fn a_short_transaction_that_needs_a_trial_is_refused_as_a_whole() {
    let mut keyspace = limited(Some(1_000));
    let commands = packed(&[words("incr n"), words("setrange k 5000 x")]);
    assert!(one(&mut keyspace, vec![SHORT_EXEC.name.into(), commands]).starts_with("-OOM"));
    assert_eq!(one(&mut keyspace, words("incr n")), ":1");
}

#[test]
fn small_changes_of_a_large_string_are_undone_without_copying_it() {
    let mut keyspace = limited(None);
    one(&mut keyspace, words("setbit k 8000000 1"));
    // The first growth of the string may move it.
    one(&mut keyspace, words("append k x"));
    let before = snapshot(&keyspace);
    let changes = ["setbit k 7 1", "expire k 100", "bitfield k incrby u16 #400000 9", "append k y", "setrange k 0 z"];
    let stopped = [changes.map(words).to_vec(), vec![words("get none"); 200]].concat();
    let counted = allocation_counter::measure(|| {
        keyspace.trial(keyspace.clock(), 1_000, |trial| {
            for commands in [&stopped[..5], &stopped, &stopped[..5]] {
                let mut reply = Vec::new();
                trial.request(
                    &EXEC_WRITES,
                    &[b"exec", &packed(commands)],
                    &mut Reply::new(Protocol::Resp2, &mut reply),
                );
                assert_eq!(reply.starts_with(b"*5"), commands.len() == 5);
            }
        });
    });
    assert!(counted.bytes_total < 200_000, "{counted:?}");
    assert!(snapshot(&keyspace) == before);
    assert_eq!(keyspace.next_expiry_ms(), None);
}

#[test]
fn the_records_of_very_many_small_changes_take_little_memory() {
    let mut keyspace = Keyspace::latest(1);
    one(&mut keyspace, words("setbit k 80000 1"));
    let before = snapshot(&keyspace);
    let script = eval(
        "local a = {} for i = 1, 1000 do for _, it in ipairs{'incrby', 'u8', 8 * i, 1} do a[#a + 1] = it end end \
         for i = 1, 100 do redis.call('bitfield', 'k', unpack(a)) end",
    );
    let counted =
        allocation_counter::measure(|| assert_eq!(try_out(&mut keyspace, &[script], 1 << 16).replies, ["$-1"]));
    assert!(counted.bytes_max < 6 << 20, "{counted:?}");
    assert!(snapshot(&keyspace) == before);
}

#[test]
fn a_sort_that_would_store_too_much_stays_within_the_memory_for_one_request() {
    let mut keyspace = limited(Some(32 << 20));
    commit(&mut keyspace, &[words("setrange long 65536 x"), words(&format!("rpush list{}", " long".repeat(2_000)))]);
    let sort = words("sort list by nosort get * store new");
    let counted = allocation_counter::measure(|| assert!(one(&mut keyspace, sort).starts_with("-OOM")));
    assert!(counted.bytes_max < keyspace.limits().working_bytes() as u64 / 2, "{counted:?}");
}

#[test]
fn untried_additions_to_sketches_fill_an_entry_long_before_their_bytes_do() {
    let request = words(&format!("pfadd sketch{}", " a".repeat(1_000)));
    let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    let load = Load::of_write(look_up(&args).expect("a command"), &args, packed(std::slice::from_ref(&request)).len());
    assert!(!load.is_expensive && load.bytes > 50_000, "{load:?}");
}

#[test]
fn a_script_trims_by_size_and_the_log_gets_the_exact_length() {
    let mut keyspace = limited(None);
    let add = |options: &str| words(&format!("#2 xadd s {options} * f {}", "v".repeat(1000)));
    commit(&mut keyspace, &vec![add("maxlen ~ 10"); 20]);
    assert_eq!(one(&mut keyspace, words("#2 xlen s")), ":20");

    let wrong = words("#2 xadd s maxlen ~ 1 0-1 f v");
    let commands = [wrong, add("nomkstream maxlen ~ 10 limit 5"), words("#2 xtrim s maxlen ~ 10"), words("#2 xlen s")];
    let tried = try_out(&mut keyspace, &[exec(&commands, &[])], 1 << 20);
    assert!(tried.replies[0].ends_with(":4 :13"), "{:?}", tried.replies);
    assert!(!tried.entries[0].requests().any(|args| args.contains(&&b"~"[..]) && !args.contains(&&b"0-1"[..])));
    run_without_replies(&mut keyspace, &tried.entries[0]);
    assert!(snapshot(&keyspace) == tried.state);
}

#[test]
fn commands_that_pad_copy_or_combine_values_stop_at_the_limits() {
    let mut keyspace = limited(Some(1 << 20));
    commit(&mut keyspace, &["setbit bits 4800000 1", "pfadd sketch a"].map(words));
    one(&mut keyspace, words(&format!("rpush list{}", " bits".repeat(1_000))));
    let before = keyspace.bytes();
    for (request, option) in [
        ("setbit new 8000000 1".to_owned(), "--max-memory"),
        ("bitfield bits set u8 #2000000 1".to_owned(), "--max-memory"),
        ("copy bits new db 1".to_owned(), "--max-memory"),
        ("bitop not new bits".to_owned(), "--max-memory"),
        ("sort list by nosort get * store new".to_owned(), "--max-memory"),
        ("sort list by * alpha store new".to_owned(), "--max-request-time"),
        (format!("bitop and new{}", " bits".repeat(300)), "--max-request-time"),
        (format!("pfmerge new{}", " sketch".repeat(10_000)), "--max-request-time"),
    ] {
        let reply = one(&mut keyspace, words(&request));
        assert!(reply.starts_with('-') && reply.contains(option), "{request:.40}: {reply}");
        assert_eq!(keyspace.bytes(), before);
    }
}

#[test]
fn an_unfinished_outcome_has_no_effect_and_the_next_entry_discards_it() {
    let mut keyspace = limited(None);
    let tried = try_out(&mut keyspace, &[eval("for i = 1, 9 do redis.call('incr', 'n') end")], 20);
    let (last, earlier) = tried.entries.split_last().expect("there are some");
    earlier.iter().for_each(|entry| run_without_replies(&mut keyspace, entry));
    assert_eq!((keyspace.len(), keyspace.has_parts()), (0, true));
    assert_eq!(one(&mut keyspace, words("incr n")), ":1");
    run_without_replies(&mut keyspace, last);
    assert_eq!((one(&mut keyspace, words("get n")).as_str(), keyspace.has_parts()), ("$1 1", false));
}

#[test]
fn a_request_that_reaches_a_limit_changes_nothing_and_names_the_option() {
    let set = words("set first 1");
    let cases = [
        (
            eval("redis.call('set', 'first', 1) while true do pcall(function() while true do end end) end"),
            "--max-request-time",
        ),
        (exec(&vec![set.clone(); 200], &[]), "--max-request-time"),
        (exec(&[set.clone(), words("setrange large 2000000 x")], &[]), "--max-memory"),
        (eval("redis.call('set', 'first', 1) return #string.rep('x', 2e8)"), "--max-memory"),
        (eval("for i = 1, 20 do redis.call('set', 'first', string.rep('x', 9000)) end"), "--max-outcome"),
    ];
    for (request, option) in cases {
        let mut keyspace = limited(Some(1 << 20));
        let once = (request[0] == b"eval").then(|| [words("once t"), request.clone()].concat());
        for request in [request].into_iter().chain(once) {
            let reply = one(&mut keyspace, request);
            assert!(reply.starts_with('-') && reply.contains(option), "{reply}");
            assert_eq!(keyspace.bytes(), 0, "no key, token or script after {reply}");
        }
    }
}

#[test]
fn claiming_one_entry_many_times_reaches_the_limit_for_replies() {
    let mut keyspace = limited(Some(8 << 20));
    keyspace.set_limits(RequestLimits { outcome_bytes: 8 << 20, ..keyspace.limits().clone() });
    let add = format!("xadd s 1-0 field {}", "x".repeat(1 << 20));
    commit(&mut keyspace, &[words(&add), words("xgroup create s g 0")]);
    let claim = format!("xclaim s g c 0{} force", " 1-0".repeat(60));
    let reply = one(&mut keyspace, words(&claim));
    assert!(reply.starts_with("-OOM"), "{reply:.100}");
    assert_eq!(one(&mut keyspace, words("xpending s g - + 1")), "*0");
}

#[test]
fn the_copies_of_messages_for_subscribers_count_as_memory() {
    let mut keyspace = Keyspace::latest(1);
    keyspace.set_limits(RequestLimits { max_memory: Some(1 << 20), ..RequestLimits::default() });
    let script = "local text = ('x'):rep(1e6) for i = 1, 60 do redis.call('publish', 'c', text) end";
    let reply = one(&mut keyspace, eval(script));
    assert!(reply.starts_with("-OOM"), "{reply}");
}

#[test]
fn estimates_know_of_kept_replies_and_of_moved_elements() {
    let mut keyspace = limited(None);
    let value = "x".repeat(5_000);
    let (set, push) = (format!("set k {value}"), format!("rpush l {value}"));
    commit(&mut keyspace, &[&set, &push, "once t getdel k"].map(words));
    let once: [&[u8]; 4] = [b"once", b"t", b"getdel", b"k"];
    let spec = |args: &[&[u8]]| find(args[0]).expect("a command");
    assert!(keyspace.reply_bytes(spec(&once), &once) >= 5_000);
    let moving: [&[u8]; 3] = [b"rpoplpush", b"l", b"other"];
    assert!(keyspace.value_bytes(spec(&moving), &moving) >= 5_000);
}

#[test]
fn an_ordinary_error_keeps_earlier_writes() {
    let mut keyspace = limited(None);
    let reply = one(&mut keyspace, eval("redis.call('set', 'a', 'x') redis.call('incr', 'a')"));
    assert!(reply.starts_with("-ERR value is not an integer"), "{reply}");
    assert_eq!(one(&mut keyspace, words("get a")), "$1 x");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn reads_have_the_time_limit_too() {
    let mut keyspace = limited(None);
    let members: Vec<_> = (0..1_000).map(|number| number.to_string()).collect();
    one(&mut keyspace, words(&format!("sadd s {}", members.join(" "))));
    let (name, pattern) = ("a".repeat(30_000), format!("*[{}]b", "a".repeat(30_000)));
    one(&mut keyspace, words(&format!("sadd {name} {name}")));
    let endless = vec!["eval_ro".into(), "while true do end".into(), "0".into()];
    for request in [
        endless,
        words(&format!("sintercard 999{}", " s".repeat(999))),
        words(&format!("keys {pattern}")),
        words(&format!("scan 0 match {pattern}")),
        words(&format!("sscan {name} 0 match {pattern}")),
    ] {
        let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        let mut bytes = Vec::new();
        let spec = find(args[0]).expect("a command");
        keyspace.read(spec, &args, 0, &mut Reply::new(Protocol::Resp2, &mut bytes));
        assert!(bytes.starts_with(b"-ERR the request has reached the time limit"), "{}", bytes.escape_ascii());
    }
}

#[test]
fn a_full_queue_can_be_emptied_and_a_known_token_is_answered() {
    let mut keyspace = limited(Some(10_000));
    let job = "j".repeat(4_000);
    commit(&mut keyspace, &[words("once t incr n"), words(&format!("rpush queue {job} {job} {job} {job}"))]);
    assert_eq!(one(&mut keyspace, words("set new 1")), "-OOM command not allowed when used memory > 'maxmemory'.");
    assert!(one(&mut keyspace, eval("redis.call('set', 'new', 1)")).starts_with("-OOM"));
    assert_eq!(one(&mut keyspace, words("once t incr n")), ":1");
    assert!(one(&mut keyspace, words("lmove queue active left left")).starts_with("$4000"));
    let reserve =
        "return redis.call('zadd', 'reserved', 1, redis.call('lindex', 'queue', 0)) + #redis.call('lpop', 'queue')";
    assert_eq!(one(&mut keyspace, eval(reserve)), ":4001");
    assert_eq!(one(&mut keyspace, exec(&[words("set done 1"), words("del active")], &[])), "*2 +OK :1");
}

#[test]
fn loaded_scripts_outlast_any_number_of_evaluated_ones() {
    let mut leader = Keyspace::latest(1);
    let mut requests = vec![vec!["script".into(), "load".into(), "return 'loaded'".into()]];
    requests.extend((0..2_100).map(|number| eval(&format!("return {number}"))));
    let mut follower = Keyspace::latest(1);
    for entry in try_out(&mut leader, &requests, 1 << 20).entries {
        run_without_replies(&mut follower, &entry);
    }
    let is_known = |text: &str| follower.script_text(&sha1(text.as_bytes())).is_some();
    assert_eq!(["return 'loaded'", "return 2099", "return 99"].map(is_known), [true, true, false]);
}

#[test]
fn clients_and_scripts_cannot_name_internal_writes() {
    let mut keyspace = limited(None);
    let forged = [words("once t !token u +OK"), eval("return redis.call('!token', 'u', '+OK')")];
    for reply in commit(&mut keyspace, &forged) {
        assert!(reply.to_lowercase().starts_with("-err unknown"), "{reply}");
    }
    assert!(look_up(&[b"!token", b"u", b"+OK"]).is_err());
}
