//! Tests of the thresholds for growth, in a process whose room the test sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering::Relaxed};

use super::trial_tests::{commit, limited, run, spec_of};
use crate::keyspace::Keyspace;
use crate::request_limits::{KeyCapacity, LONG_ALLOCATION_BYTES, ProcessMemory};
use crate::{Protocol, Reply, RequestLimits};

/// Requests, each with the number of thresholds that it may pass. Those with 3 are never refused.
const REQUESTS: [(&str, usize); 14] = [
    ("set new 1", 0),
    ("xadd stream * field value", 0),
    ("rpush list job", 0),
    ("once token rpush list job", 0),
    ("eval return(redis.call('set','new',1)) 0", 0),
    ("xreadgroup group group worker count 3000 streams stream >", 1),
    ("xreadgroup group group worker count 1 streams stream >", 2),
    ("lmove list working left right", 2),
    ("lpop list", 3),
    ("xack stream group 0-1", 3),
    ("xdel stream 0-1", 3),
    ("xtrim stream maxlen 0", 3),
    ("del stream", 3),
    ("lrange list 0 0", 3),
];

/// A keyspace with a queue of each kind, and the room of its process in MiB. The thresholds are at 0, -16 and -32.
fn with_queues() -> (Keyspace, Arc<AtomicIsize>) {
    let (mut keyspace, room) = (limited(RequestLimits::default()), Arc::new(AtomicIsize::new(400)));
    keyspace.set_process_memory(Some(Arc::clone(&room) as _), false);
    run(&mut keyspace, "eval for\ti=1,4000\tdo\tredis.call('xadd','stream','0-'..i,'field','value')end 0");
    run(&mut keyspace, "xgroup create stream group 0");
    run(&mut keyspace, "xreadgroup group group worker count 1 streams stream >");
    assert_eq!(run(&mut keyspace, "rpush list a b c"), ":3");
    (keyspace, room)
}

/// Runs a request as the leader does. Returns its reply, or `None` if the trial has deferred it.
fn propose(keyspace: &mut Keyspace, majority_capacity: KeyCapacity, line: &str) -> Option<String> {
    let (args, mut bytes) = (Vec::from_iter(line.split(' ').map(str::as_bytes)), Vec::new());
    let mut is_deferred = false;
    commit(keyspace, |trial| {
        (trial.majority_capacity, trial.may_defer) = (majority_capacity, true);
        trial.request(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, &mut bytes));
        is_deferred = trial.take_is_deferred();
    });
    (!is_deferred).then(|| String::from_utf8_lossy(&bytes).into_owned())
}

#[test]
fn producers_are_refused_first_then_workers_and_never_those_who_delete() {
    for (line, allowed) in REQUESTS {
        for (passed, room_mib) in [8, -8, -24, -40].into_iter().enumerate() {
            let (mut keyspace, room) = with_queues();
            room.store(room_mib, Relaxed);
            let bytes = keyspace.bytes();
            let reply = propose(&mut keyspace, KeyCapacity::UNLIMITED, line).expect("it is small");
            assert_eq!(reply.starts_with("-OOM"), passed > allowed, "{line} with {room_mib} MiB: {reply:.99}");
            assert!(passed <= allowed || keyspace.bytes() == bytes, "{line} was refused, and has left something");
        }
    }
}

#[test]
fn the_thresholds_of_a_majority_refuse_the_same_requests() {
    for (line, allowed) in REQUESTS {
        for passed in 0..=3 {
            let (mut keyspace, _) = with_queues();
            run(&mut keyspace, "setrange long 3000000 x");
            let capacity = KeyCapacity(std::array::from_fn(|at| if at < passed { 1 } else { 99 }));
            let reply = propose(&mut keyspace, capacity, line).expect("it is small");
            let is_refused = reply.starts_with("-OOM") && reply.contains("a majority of the members");
            assert_eq!(is_refused, passed > allowed, "{line} with {capacity:?}: {reply:.99}");
        }
    }
}

#[test]
fn a_removal_that_cannot_be_undone_is_deferred_and_not_refused() {
    for line in ["ltrim big 0 0", "lrem big 0 x", "zremrangebyrank ranks 0 -2"] {
        let (mut keyspace, room) = with_queues();
        let adding = "local\tv=string.rep('x',999)for\ti=1,6000\tdo\tredis.call('rpush','big',v)\
                      redis.call('zadd','ranks',i,v..i)end";
        assert_eq!(run(&mut keyspace, &format!("eval {adding} 0")), "$-1");
        room.store(-40, Relaxed);
        assert_eq!(propose(&mut keyspace, KeyCapacity::UNLIMITED, line), None, "{line}");
        room.store(400, Relaxed);
        assert!(propose(&mut keyspace, KeyCapacity::UNLIMITED, line).is_some_and(|it| !it.starts_with('-')), "{line}");
    }
}

/// A process without room, which has grown by another 5 MiB at each measurement.
#[derive(Debug, Default)]
struct Growing(AtomicIsize);

impl ProcessMemory for Growing {
    fn limit(&self) -> usize {
        512 << 20
    }

    fn room(&self, _: usize, _: bool) -> isize {
        self.0.fetch_sub(5 << 20, Relaxed)
    }

    fn room_for_short_values(&self, _: usize) -> Option<isize> {
        None
    }

    fn release(&self) {}
}

#[test]
fn the_growth_of_the_process_stops_large_reads_and_scripts_that_write_but_no_small_read() {
    let mut keyspace = limited(RequestLimits::default());
    let adding = "for\ti=1,12000\tdo\tredis.call('set',i,i)redis.call('sadd','set',i)redis.call('rpush','list',i)end";
    assert_eq!(run(&mut keyspace, &format!("eval {adding} 0")), "$-1");
    run(&mut keyspace, "setrange long 1100000 x");
    for (line, is_refused) in [
        ("keys *", false),
        ("sort list", false),
        ("sunion set set", false),
        ("mget long long long", false),
        ("eval_ro return(#redis.call('keys','*')) 0", false),
        ("mget long long long long long long long long", true),
        ("eval_ro for\ti=1,40\tdo\tredis.call('keys','*')end 0", true),
        ("eval for\ti=1,9\tdo\tredis.call('lpop','list')end 0", true),
    ] {
        keyspace.set_process_memory(Some(Arc::new(Growing::default())), false);
        let reply = run(&mut keyspace, line);
        assert_eq!(reply.starts_with('-'), is_refused, "{line}: {reply:.99}");
        assert_eq!(reply.starts_with("-OOM"), is_refused, "{line}: {reply:.99}");
    }
}

#[test]
fn garbage_is_freed_in_steps_unless_the_address_space_is_short() {
    /// A process with 100 MiB of room for short allocations, and so many MiB for long ones.
    #[derive(Debug)]
    struct Mapped(isize);

    impl ProcessMemory for Mapped {
        fn limit(&self) -> usize {
            512 << 20
        }

        fn room(&self, wanted: usize, _: bool) -> isize {
            if wanted < LONG_ALLOCATION_BYTES { 100 << 20 } else { self.0 << 20 }
        }

        fn room_for_short_values(&self, _: usize) -> Option<isize> {
            None
        }

        fn release(&self) {}
    }

    let mut keyspace = limited(RequestLimits::default());
    run(&mut keyspace, "eval for\ti=1,12000\tdo\tredis.call('set',i,i)end 0");
    assert_eq!(run(&mut keyspace, "flushall"), "+OK");
    let full_cgroup: Arc<dyn ProcessMemory> = Arc::new(AtomicIsize::new(-1));
    for (process, keeps_garbage) in [(full_cgroup, true), (Arc::new(Mapped(1)), true), (Arc::new(Mapped(-1)), false)] {
        keyspace.set_process_memory(Some(Arc::clone(&process)), false);
        assert!(!keyspace.is_out_of_memory(0));
        assert_eq!(keyspace.has_garbage(), keeps_garbage, "{process:?}");
    }
}
