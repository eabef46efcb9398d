//! Tests of libraries at their limits, in trials and in snapshots. Their replies are compared with Redis in `tests/redis`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::trial_tests::{commit, eval, limited, run, spec_of, submit};
use crate::keyspace::Keyspace;
use crate::keyspace::clock::OUTCOME_VERSION;
use crate::{Protocol, Reply, RequestLimits, Stopwatch, pack};

/// A library with one function of the same name.
fn library(name: &str, body: &str) -> String {
    format!("#!lua name={name}\nlocal kept = {{}} redis.register_function('{name}', function(keys, args) {body} end)")
}

fn load(keyspace: &mut Keyspace, text: &str) -> String {
    submit(keyspace, &[b"function", b"load", b"replace", text.as_bytes()])
}

/// The outcome of one request.
fn logged(keyspace: &mut Keyspace, args: &[&[u8]]) -> Vec<u8> {
    commit(keyspace, |trial| trial.request(spec_of(args), args, &mut Reply::new(Protocol::Resp2, &mut Vec::new())))
}

fn snapshot(keyspace: &Keyspace) -> Vec<u8> {
    keyspace.freeze().encode_chunk(0, usize::MAX).0
}

/// A keyspace whose requests end after 500 readings of the stopwatch.
fn hurried() -> Keyspace {
    let ticks = AtomicU64::new(0);
    let stopwatch = Stopwatch::new(move || Duration::from_millis(ticks.fetch_add(1, Ordering::Relaxed)));
    limited(RequestLimits { time: Duration::from_millis(500), stopwatch, ..RequestLimits::default() })
}

#[test]
fn a_request_at_a_limit_changes_no_library_and_no_key() {
    let mut keyspace = hurried();
    load(&mut keyspace, &library("f", "return 1"));
    load(&mut keyspace, &library("endless", "redis.call('set', 'k', 'v') while true do end"));
    let before = snapshot(&keyspace);
    let (other, mut commands) = (library("f", "return 2"), Vec::new());
    pack(&[b"function", b"delete", b"f"], &mut commands);
    pack(&[b"function", b"load", other.as_bytes()], &mut commands);
    pack(&[b"fcall", b"endless", b"0"], &mut commands);
    let requests: [&[&[u8]]; 3] = [
        &[b"exec", &commands],
        &[b"once", b"token", b"fcall", b"endless", b"0"],
        &[b"function", b"load", b"replace", b"#!lua name=f\nwhile true do end"],
    ];
    for request in requests {
        let reply = submit(&mut keyspace, request);
        assert!(reply.contains("time limit") && snapshot(&keyspace) == before, "{reply}");
        // The limit has closed the interpreter, so this loads the library again.
        assert_eq!(run(&mut keyspace, "fcall f 0"), ":1");
    }
}

#[test]
fn at_the_limit_loading_fails_and_nothing_is_forgotten() {
    let mut keyspace = Keyspace::latest(1);
    let many = |name: &str, count: usize, description_bytes: usize| {
        format!(
            "#!lua name={name}\nlocal text = ('x'):rep({description_bytes}) for i = 1, {count} do \
             redis.register_function{{function_name = '{name}' .. i, callback = function() return i end, description = text}} end"
        )
    };
    let is_refused = |keyspace: &mut Keyspace, text: &str| load(keyspace, text).contains("FUNCTION DELETE");
    assert!(is_refused(&mut keyspace, &many("a", 10_001, 0)));
    assert!(is_refused(&mut keyspace, &many("a", 10_000, 1 << 20)));
    for (count, bytes) in [(9_999, 0), (15, 1 << 20)] {
        assert_eq!(load(&mut keyspace, &many("a", count, bytes)), "$1 a");
        assert!(is_refused(&mut keyspace, &many("b", 2, bytes)));
        assert_eq!(load(&mut keyspace, &many("b", 1, 0)), "$1 b");
        assert!(is_refused(&mut keyspace, &many("b", 2, bytes)));
        assert_eq!([run(&mut keyspace, "fcall a15 0"), run(&mut keyspace, "fcall b1 0")], [":15", ":1"]);
        assert_eq!(run(&mut keyspace, "function delete b"), "+OK");
    }
    run(&mut keyspace, "function delete a");
    assert_eq!(keyspace.bytes(), 0);
}

#[test]
fn snapshots_have_the_libraries_in_chunks_of_any_size() {
    let mut keyspace = Keyspace::latest(1);
    for name in ["b", "c", "a"] {
        load(&mut keyspace, &library(name, "return args[1]"));
    }
    let described = "#!lua name=d\nredis.register_function{function_name='d', callback=function() return 4 end, \
                     description='', flags={'allow-oom', 'no-writes'}}";
    load(&mut keyspace, described);
    for line in ["flushall", "script flush", "set k v", "script load return"] {
        run(&mut keyspace, line);
    }
    for max_bytes in [1, 200, 10_000] {
        let (frozen, mut next, mut other) = (keyspace.freeze(), 0, Keyspace::new(0));
        while next < frozen.end_number() {
            let chunk;
            (chunk, next) = frozen.encode_chunk(next, max_bytes);
            other.load_chunk(&chunk).expect("it was frozen here");
        }
        assert!(snapshot(&other) == snapshot(&keyspace));
        assert_eq!([run(&mut other, "fcall C 0 x"), run(&mut other, "fcall_ro d 0")], ["$1 x", ":4"]);
        let described = run(&mut other, "function list libraryname d");
        assert!(described.ends_with("description $0  $5 flags *2 +no-writes +allow-oom"), "{described}");
    }
    let invalid: [&[&[u8]]; 3] = [&[b"f", b"a"], &[b"f", b"a", b"", b"g"], &[b"f", b"a", b"", b"g", b"", b""]];
    for record in invalid {
        let mut chunk = Vec::new();
        pack(record, &mut chunk);
        assert!(Keyspace::new(0).load_chunk(&chunk).is_err());
    }
}

#[test]
fn only_changes_are_logged() {
    let (mut keyspace, text) = (Keyspace::latest(1), library("f", "return 1"));
    assert_eq!(logged(&mut keyspace, &[b"function", b"flush"]), b"");
    assert_ne!(logged(&mut keyspace, &[b"function", b"load", text.as_bytes()]), b"");
    assert_eq!(logged(&mut keyspace, &[b"function", b"load", b"replace", text.as_bytes()]), b"");
    assert_eq!(logged(&mut keyspace, &[b"fcall", b"f", b"0"]), b"");
}

#[test]
fn a_function_in_once_is_refused_in_an_entry_of_log_version_5() {
    let (mut keyspace, text) = (Keyspace::new(1), library("f", "return 1").replace(' ', "\t"));
    let mut clock = keyspace.clock();
    clock.upgrade_to(OUTCOME_VERSION);
    keyspace.set_clock(clock);
    for line in [&format!("once t function load {text}"), "once t fcall f 0"] {
        assert!(run(&mut keyspace, line).contains("needs an upgrade"), "{line}");
    }
    keyspace.set_clock(clock);
    // An earlier release logs this, and counts it as a write. Later random choices depend on that count.
    let args: [&[u8]; 5] = [b"once", b"t", b"fcall", b"f", b"0"];
    keyspace.write(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
    assert_eq!(keyspace.writes_in_entry, 1);
}

#[test]
fn a_missing_function_does_not_use_up_a_token() {
    let mut keyspace = Keyspace::latest(1);
    assert_eq!(run(&mut keyspace, "once t fcall f 0"), "-ERR Function not found");
    load(&mut keyspace, &library("f", "return redis.call('incr', 'n')"));
    assert_eq!([run(&mut keyspace, "once t fcall f 0"), run(&mut keyspace, "once t fcall f 0")], [":1", ":1"]);
}

#[test]
fn functions_and_scripts_do_not_see_each_other() {
    let mut keyspace = Keyspace::latest(1);
    load(&mut keyspace, &library("f", "return loadstring('return ARGV')()"));
    assert_eq!(eval(&mut keyspace, "return redis.register_function == nil"), ":1");
    assert!(run(&mut keyspace, "fcall f 0").contains("nonexistent global variable 'ARGV'"));
    assert!(eval(&mut keyspace, "error('x')").ends_with("on @user_script:1."));
}

#[test]
fn a_library_keeps_its_values_until_the_state_is_too_large() {
    let mut keyspace = Keyspace::latest(1);
    load(
        &mut keyspace,
        &library("f", "for i = 1, args[1] do kept[#kept + 1] = #kept .. ('x'):rep(args[2]) end return #kept"),
    );
    assert_eq!([run(&mut keyspace, "fcall f 0 1 1"), run(&mut keyspace, "fcall f 0 1 1000000")], [":1", ":2"]);
    assert_eq!(run(&mut keyspace, "fcall f 0 0 0"), ":2");
    // Each call adds 4 MB in small values.
    let counts = (0..80).map(|_| run(&mut keyspace, "fcall f 0 20 200000"));
    assert_eq!(counts.filter(|count| count == ":20").count(), 1);
}

#[test]
fn a_library_replaces_one_whose_deletion_was_skipped() {
    let (mut keyspace, mut other) = (Keyspace::latest(1), Keyspace::latest(1));
    load(&mut keyspace, &library("f", "return 1"));
    let text = library("f", "return 2").replace("name=f", "name=g");
    let outcome = logged(&mut other, &[b"function", b"load", text.as_bytes()]);
    let (args, _) = crate::unpack(&outcome).expect("a write");
    let spec = crate::find_write(args[0]).expect("a write");
    keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
    assert!(snapshot(&keyspace) == snapshot(&other));
}
