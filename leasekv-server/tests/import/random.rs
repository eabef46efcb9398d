//! Follows a source that gets random writes, while connections break and processes are killed.
//!
//! A seed decides the writes and the order of the faults, but not their timing. `SEEDS=A..B` selects other seeds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rand::prelude::*;

use super::contents::{assert_equal, await_expiry, fill, fill_with_field_ttls, has_command};
use super::follower::Follower;
use super::programs::{Redis, import};
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

/// A word with `%` is chosen at random, once for each line: see [`Application::choose`]. `~` is a space within a word.
const WRITES: &[&str] = &[
    "SET %string %n",
    "SET %string %n PX %brief",
    "SET %any %n EX %long",
    "MSET %string %n %string2 %n2",
    "APPEND %string %n",
    "INCR %string",
    "SETRANGE %string %n x; SETBIT %string2 %n 1",
    "GETDEL %string",
    "GETEX %string EX %long",
    "PFADD %visitors %n %n2",
    "PFCOUNT %visitors",
    "RPUSH %list %n %n2",
    "LPUSH %list %n; LTRIM %list 0 5",
    "LPOP %list",
    "LMOVE %list %list2 LEFT RIGHT",
    "LSET %list 0 %n",
    "SORT %list STORE %any",
    "SADD %set %n m%n",
    "SADD %set %n %n2; SREM %set2 %n",
    "SMOVE %set %set2 %n",
    "SUNIONSTORE %set %set2 %set3",
    "HSET %hash %n %n2 %n3 x",
    "HINCRBY %hash %n 1; HDEL %hash2 %n",
    "ZADD %zset %n %n2 -inf %n3",
    "ZINCRBY %zset 0.1 %n",
    "ZPOPMIN %zset",
    "ZUNIONSTORE %zset 2 %zset2 %zset3",
    "XADD %stream 1-* a %n",
    "XADD %stream 1-* a %n; XADD %stream 1-* b %n2; XGROUP CREATE %stream %group 0",
    "XADD %stream MAXLEN 5 1-* a %n",
    "XDEL %stream %id",
    "XGROUP CREATE %stream %group $ MKSTREAM",
    "XREADGROUP GROUP %group %consumer COUNT 3 STREAMS %stream >",
    "XREADGROUP GROUP %group %consumer STREAMS %stream >; XACK %stream %group %id %id2",
    "XREADGROUP GROUP %group %consumer STREAMS %stream 0",
    "XACK %stream %group %id %id2 %id3",
    "XCLAIM %stream %group %consumer 0 %id %id2 IDLE %long",
    "XAUTOCLAIM %stream %group %consumer 0 0 COUNT 2",
    "XGROUP SETID %stream %group %id",
    "XGROUP CREATECONSUMER %stream %group %consumer; XGROUP DELCONSUMER %stream2 %group %consumer",
    "XGROUP DESTROY %stream %group",
    "XSETID %stream %id",
    "DEL %any",
    "UNLINK %any; RPUSH %any %n",
    "PEXPIRE %any %brief",
    "EXPIRE %any %long",
    "PERSIST %any",
    "RENAME %any %any2",
    "RENAME %stream %stream2",
    "MOVE %any %database",
    "COPY %any %any2 DB %database REPLACE",
    "MULTI; DEL %hash; HSET %hash a %n; EXPIRE %hash %long; SELECT %database; INCR %string; EXEC",
    "EVAL redis.call('SADD',KEYS[2],redis.call('RPOP',KEYS[1])~or~0) 2 %list %set",
    "EVAL redis.call('SELECT',ARGV[1])~redis.call('XACK',KEYS[1],ARGV[2],ARGV[3]) 1 %stream %database %group %id",
];
/// For a source that has `HEXPIRE`.
const FIELD_WRITES: &[&str] = &[
    "HSET %hash %n x; HPEXPIRE %hash %brief FIELDS 1 %n",
    "HSET %hash %n x %n2 y %n3 z; HPEXPIRE %hash %brief FIELDS 2 %n %n2",
    "HSET %hash %n x %n2 y; HEXPIRE %hash %long FIELDS 2 %n %n3",
    "HEXPIRE %hash %long FIELDS 4 %n %n2 %n3 %n4",
    "HPEXPIRE %hash %brief XX FIELDS 4 %n %n2 %n3 %n4",
    "HPERSIST %hash FIELDS 4 %n %n2 %n3 %n4",
    "HPEXPIREAT %hash 1 FIELDS 1 %n",
    "DEL %hash; HSET %hash a %n; HPEXPIRE %hash %brief FIELDS 1 a",
    "SELECT 1; HPEXPIRE large %brief FIELDS 1 %many; HPERSIST large FIELDS 1 %many2",
];
/// For a source that has `HSETEX`.
const LATER_FIELD_WRITES: &[&str] = &[
    "HSETEX %hash PX %brief FIELDS 1 %n x",
    "HSETEX %hash KEEPTTL FIELDS 2 %n x %n2 y",
    "HGETEX %hash EX %long FIELDS 3 %n %n2 %n3",
    "HGETEX %hash PERSIST FIELDS 3 %n %n2 %n3",
];

struct Application {
    client: Client,
    random: StdRng,
}

impl Application {
    /// Most keys are written seldom, so that no later write repairs what the import has missed. Streams are few, so
    /// that their groups have a history.
    fn choose(&mut self, kind: &str) -> String {
        let random = &mut self.random;
        match kind {
            "n" => random.random_range(0..10).to_string(),
            "many" => random.random_range(0..3_000).to_string(),
            "brief" => random.random_range(1..1_500).to_string(),
            "long" => (100_000 * random.random_range(1..100)).to_string(),
            "id" => format!("1-{}", random.random_range(0..8)),
            "database" => [0, 1, 15].choose(random).expect("three").to_string(),
            "group" | "consumer" => format!("{kind}{}", random.random_range(0..2)),
            "stream" | "visitors" => format!("{kind}{}", random.random_range(0..10)),
            "any" => {
                let kind = ["string", "list", "set", "hash", "zset"].choose(random).expect("five");
                self.choose(kind)
            }
            _ => format!("{kind}{}", random.random_range(0..100)),
        }
    }

    fn write(&mut self, lines: &[&str]) {
        let line = format!("SELECT %database0; {}", lines.choose(&mut self.random).expect("some"));
        let mut chosen = HashMap::new();
        for request in line.split(';') {
            let words = request.split_whitespace().map(|word| match word.split_once('%') {
                Some((start, name)) => {
                    let kind = name.trim_end_matches(char::is_numeric);
                    format!("{start}{}", chosen.entry(name).or_insert_with(|| self.choose(kind)))
                }
                None => word.replace('~', " "),
            });
            let words: Vec<String> = words.collect();
            // Many requests meet a key that is missing or has another type.
            if let Value::Error(error) = self.client.submit(&words.iter().map(String::as_str).collect::<Vec<_>>()) {
                let mistakes = ["syntax", "unknown", "wrong number", "compiling"];
                assert!(!mistakes.iter().any(|it| error.contains(it)), "{words:?}: {error}");
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    CutConnections,
    KillLeader,
    KillImport,
}

pub(crate) fn random_writes_are_followed(program: &str) {
    for_seeds("0..1", |seed| play(program, seed));
}

/// Plays the seeds in the variable `SEEDS`, or else the `usual` ones.
pub(crate) fn for_seeds(usual: &str, play: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let seeds = std::env::var("SEEDS").unwrap_or(usual.to_owned());
    let (start, end) = seeds.split_once("..").expect("SEEDS=A..B");
    for seed in start.parse().expect("SEEDS=A..B")..end.parse().expect("SEEDS=A..B") {
        let passed = std::panic::catch_unwind(|| play(seed));
        assert!(passed.is_ok(), "repeat this with SEEDS={seed}..{}", seed + 1);
    }
}

fn play(program: &str, seed: u64) {
    let (source, mut cluster) = (Redis::start_program(program, &[]), Cluster::start(3, &[]));
    let mut application = Application { client: source.client(), random: StdRng::seed_from_u64(seed) };
    let mut faults = [Fault::CutConnections, Fault::KillLeader, Fault::KillImport];
    faults.shuffle(&mut application.random);
    fill(&mut source.client());
    let mut lines = WRITES.to_vec();
    if has_command(&mut source.client(), "HEXPIRE") {
        fill_with_field_ttls(&mut source.client());
        lines.extend(FIELD_WRITES);
    }
    if has_command(&mut source.client(), "HSETEX") {
        lines.extend(LATER_FIELD_WRITES);
    }
    let lines = &lines;
    (0..3_000).for_each(|_| application.write(lines));

    let (proxy, writes) = (Proxy::start(source.address), &AtomicUsize::new(0));
    let (url, at) = (format!("redis://{}", proxy.address), cluster.address(0));
    let await_writes = |count| {
        let goal = writes.load(SeqCst) + count;
        wait_until("the application writes", || (writes.load(SeqCst) >= goal).then_some(()));
    };
    let follower = thread::scope(|scope| {
        // The application ends with this scope, also after a panic.
        let (_running, stopped) = channel::<()>();
        let application = &mut application;
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
                application.write(lines);
                writes.fetch_add(1, SeqCst);
            }
        });
        // The first fault comes during the copy, and then each comes while the import follows.
        proxy.throttle(1 << 20);
        let mut follower = Follower::start(&mut import(&url, at));
        wait_until("keys arrive", || {
            matches!(cluster.submit_with_retries(&["DBSIZE"]), Value::Integer(2..)).then_some(())
        });
        for (step, fault) in [faults[2]].into_iter().chain(faults).enumerate() {
            match fault {
                Fault::CutConnections => proxy.reset(),
                Fault::KillLeader => {
                    let leader = cluster.leader();
                    cluster.kill(leader);
                    cluster.leader();
                    cluster.restart(leader);
                }
                Fault::KillImport => {
                    drop(follower);
                    await_writes(200);
                    follower = Follower::start(&mut import(&url, at));
                }
            }
            proxy.throttle(0);
            if let Fault::CutConnections = fault {
                follower.await_line("comparing everything again:");
            }
            if step == 0 || !matches!(fault, Fault::KillLeader) {
                follower.await_line("ready:");
            }
            await_writes(500);
        }
        follower
    });
    // The last writes leave a backlog. Of streams, they change only groups and counters, which tracking does not report.
    let is_reported = |line: &str| ["XADD", "XDEL", "RENAME %stream", "CREATE"].iter().any(|it| line.contains(it));
    let last: Vec<_> = lines.iter().copied().filter(|line| !is_reported(line)).collect();
    (0..500).for_each(|_| application.write(&last));
    follower.finish();
    await_expiry(source.client());
    await_expiry(cluster.leader_client());
    assert_equal(source.client(), cluster.leader_client());
}
