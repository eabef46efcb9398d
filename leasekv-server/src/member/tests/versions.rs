//! Tests of what a keyspace does before and after the switch to log version 6.

use std::time::Duration;

use super::outcomes::{Words, eval, one, words};
use crate::redis::{Keyspace, Kind, LogVersion, Protocol, Reply, RequestLimits, Spec, Stopwatch, look_up, table};

fn switch(keyspace: &mut Keyspace, version: LogVersion) {
    let mut clock = keyspace.clock();
    clock.upgrade_to(version.number());
    keyspace.set_clock(clock);
}

fn of_version(version: LogVersion) -> Keyspace {
    let mut keyspace = Keyspace::new(0);
    switch(&mut keyspace, version);
    keyspace
}

fn borrowed(words: &Words) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

/// Runs a request without a trial.
fn run(keyspace: &mut Keyspace, request: &Words) -> String {
    let (args, mut bytes) = (borrowed(request), Vec::new());
    let (spec, reply) = (look_up(&args).expect("a command"), &mut Reply::new(Protocol::Resp2, &mut bytes));
    match spec.kind {
        Kind::Write => keyspace.write(spec, &args, reply),
        _ => keyspace.read(spec, &args, keyspace.time_ms(), reply),
    }
    String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned()
}

fn call(request: &Words) -> Words {
    [eval("return redis.pcall(unpack(ARGV))"), request.clone()].concat()
}

/// A request with enough words for each read and write that is newer than version 5.
fn newer_requests() -> impl Iterator<Item = (&'static Spec, Words)> {
    let newer = table::all().iter().filter(|it| it.kind != Kind::Connection && !it.exists_in(LogVersion::OUTCOMES));
    newer.map(|spec| {
        let mut request: Words = spec.name.split('|').map(Into::into).collect();
        request.resize(request.len().max(spec.arity.unsigned_abs().into()), b"1".into());
        (spec, request)
    })
}

/// Nothing keeps a request from a log whose version lacks its command.
#[test]
fn each_version_that_is_served_has_all_commands() {
    let missing = table::all().iter().find(|spec| !spec.exists_in(LogVersion::OLDEST_SERVED));
    assert_eq!(missing.map(|spec| spec.name), None, "it must be refused until the switch; see docs/code/extending.md");
}

#[test]
fn scripts_in_old_entries_know_no_newer_command() {
    let mut keyspace = of_version(LogVersion::SCRIPT_FIXES);
    for (spec, request) in newer_requests().filter(|(spec, _)| spec.name != "function|flush") {
        assert_eq!(
            run(&mut keyspace, &call(&request)),
            "-ERR Unknown Redis command called from script",
            "{}",
            spec.name
        );
    }
    let reply = run(&mut keyspace, &call(&words("function flush")));
    assert_eq!(reply, "-ERR This Redis command is not allowed from script");
    assert!(run(&mut keyspace, &eval("return os.clock()")).contains("nonexistent global variable 'os'"));
}

#[test]
fn newer_options_keep_their_old_errors_until_the_switch() {
    let steps = [
        ("zrank z a withscore", "-ERR Wrong number of args calling Redis command from script", "*2 :0 $1 1"),
        ("hscan h 0 novalues", "-ERR syntax error", "*2 $1 0 *1 $1 a"),
        ("xread streams x +", "-ERR Invalid stream ID specified as stream command argument", "*1 *2 $1 x *1 *2 $3 1-1"),
        ("xread block 0 streams x $", "-ERR xread command is not allowed with BLOCK option from scripts", "$-1"),
        ("blpop none 0", "-ERR This Redis command is not allowed from script", "$-1"),
    ];
    let versions = eval("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}");
    let mut keyspace = of_version(LogVersion::SCRIPT_FIXES);
    for line in ["zadd z 1 a", "hset h a 1", "xadd x 1-1 a 1"] {
        run(&mut keyspace, &words(line));
    }
    for version in [LogVersion::SCRIPT_FIXES, LogVersion::OUTCOMES] {
        switch(&mut keyspace, version);
        for (line, before, _) in steps {
            assert_eq!(run(&mut keyspace, &call(&words(line))), before);
        }
        assert_eq!(run(&mut keyspace, &versions), "*2 $6 7.0.15 :458767");
    }
    assert!(run(&mut keyspace, &call(&words("info server"))).contains("redis_version:7.0.15"));
    switch(&mut keyspace, LogVersion::REDIS_7_4);
    for (line, _, after) in steps {
        let reply = run(&mut keyspace, &call(&words(line)));
        assert!(reply.starts_with(after), "{line}: {reply}");
    }
    assert_eq!(run(&mut keyspace, &versions), "*2 $5 7.4.0 :459776");
    assert!(run(&mut keyspace, &call(&words("info server"))).contains("redis_version:7.4.0"));
}

#[test]
fn an_empty_poll_counts_for_its_consumer_from_the_switch_on() {
    for poll in ["xreadgroup group g C streams x >", "xclaim x g C 0 1-1", "xautoclaim x g C 0 0"] {
        let known = "*6 $4 name $5 known $7 pending :0 $4 idle";
        let new = "*6 $4 name $3 new $7 pending :0 $4 idle";
        for (version, expected) in [
            (LogVersion::OUTCOMES, format!("*1 {known} :30")),
            (LogVersion::REDIS_7_4, format!("*2 {known} :20 {new} :10")),
        ] {
            // Each request has an entry of its own, 10 ms after the last one.
            let mut keyspace = of_version(version);
            one(&mut keyspace, words("xgroup create x g 0 mkstream"));
            one(&mut keyspace, words("xgroup createconsumer x g known"));
            one(&mut keyspace, words(&poll.replace('C', "known")));
            one(&mut keyspace, call(&words(&poll.replace('C', "new"))));
            assert_eq!(one(&mut keyspace, words("xinfo consumers x g")), expected, "{poll}");
        }
    }
}

#[test]
fn a_blocked_read_of_the_last_entry_is_retried_as_such() {
    let mut keyspace = Keyspace::latest(0);
    run(&mut keyspace, &words("xadd old 5-1 a 1"));
    let request = words("xread block 0 streams old new $ +");
    let args = borrowed(&request);
    let wait = keyspace.blocking_request(look_up(&args).expect("a command"), &args).expect("it may block");
    let (retried, _) = crate::redis::unpack(&wait.request).expect("a request");
    assert_eq!(retried[..], borrowed(&words("xread block 0 streams old new 5-1 +")));
}

#[test]
fn a_script_reads_the_stopwatch_by_os_clock() {
    let mut keyspace = of_version(LogVersion::OUTCOMES);
    let stopwatch = Stopwatch::new(|| Duration::from_millis(1_500));
    keyspace.set_limits(RequestLimits { stopwatch, ..RequestLimits::default() });
    assert_eq!(one(&mut keyspace, eval("return tostring(os.clock())")), "$3 1.5");
    assert!(one(&mut keyspace, eval("os.clock = nil")).contains("readonly table"));
}
