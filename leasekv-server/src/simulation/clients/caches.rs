//! Clients with caches, as with `CLIENT TRACKING`. They read what they have not cached, and also write the keys.
//!
//! Whenever all that its member has sent has reached such a client, its cache must agree with that member's keys.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::connection::{ConnectionId, Manner, Owner, Port, Request, is_invalidation, is_refusal, words};
use crate::simulation::SECOND;
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::event::Event;
use crate::simulation::judge::read;
use crate::simulation::world::World;
use leasekv::consensus::Term;

pub(crate) const CACHES: usize = 3;
const KEYS: u32 = 4;
/// No other clients use it, so it can be flushed.
const DATABASE: usize = 2;

/// In the pipelines, `K` is the key, and `V` a new value. The last element of the last reply is the key's value.
const READS: &[&[&str]] = &[
    &["GET K"],
    &["MGET other K"],
    &["MULTI", "PTTL K", "GET K", "EXEC"],
    &["EVAL_RO return(redis.call('GET',ARGV[1])) 0 K"],
];
const READS_THAT_WRITE: &[&[&str]] = &[
    &["SET K V", "GET K"],
    &["MULTI", "SET other V", "GET K", "EXEC"],
    &["MULTI", "SET K V", "GET K", "EXEC"],
    &["EVAL return(redis.call('GET',ARGV[1])) 0 K"],
    &["EVAL redis.call('SET',ARGV[1],'V')return(redis.call('GET',ARGV[1])) 0 K"],
    &["EVAL return(redis.call('GET',ARGV[1])),redis.call('APPEND',ARGV[1],'V') 0 K"],
    &["MULTI", "EVAL redis.call('SET','other','V') 0", "EVAL return(redis.call('GET',ARGV[1])) 0 K", "EXEC"],
];
const WRITES: &[&str] = &[
    "SET K V",
    "SET K V",
    "SET K V PX 200",
    "DEL K",
    "APPEND K V",
    "EVAL redis.call('SET',ARGV[1],'V') 0 K",
    "FLUSHDB",
];

/// The same for keys with this prefix. They are hashes, of which the field `f` is cached.
const HASH: &str = "cached-hash";
const HASH_READS: &[&[&str]] = &[
    &["HGET K f"],
    &["HMGET K g f"],
    &["MULTI", "HPTTL K FIELDS 1 f", "HGET K f", "EXEC"],
    &["EVAL_RO return(redis.call('HGET',ARGV[1],'f')) 0 K"],
];
const HASH_READS_THAT_WRITE: &[&[&str]] = &[
    &["HSETEX K PX 200 FIELDS 1 f V", "HGET K f"],
    &["MULTI", "HPEXPIRE K 100 FIELDS 1 f", "HGET K f", "EXEC"],
    &["EVAL return(redis.call('HGET',ARGV[1],'f')) 0 K"],
];
const HASH_WRITES: &[&str] = &[
    "HSET K f V g V",
    "HSETEX K PX 200 FIELDS 1 f V",
    "HPEXPIRE K 100 FIELDS 2 f g",
    "HPEXPIREAT K 1 FIELDS 1 f",
    "HGETEX K PERSIST FIELDS 1 f",
    "HGETDEL K FIELDS 1 f",
];

#[derive(Default)]
pub(crate) struct Cache {
    connection: Option<ConnectionId>,
    is_readonly: bool,
    /// For each request without a reply, the key whose value the reply has.
    waiting: VecDeque<Option<String>>,
    /// The values, each with the term in which it was read.
    values: BTreeMap<String, (Option<String>, Term)>,
}

/// The string at the end of a reply; `None` for null.
fn last_value(reply: &[u8]) -> Option<String> {
    let last = str::from_utf8(reply).expect("a text").lines().next_back().expect("a reply has a line");
    (last != "_" && last != "$-1").then(|| last.to_owned())
}

impl Cache {
    pub(crate) fn take_turn(&mut self, cluster: &mut Cluster, number: usize) {
        let longest_ms = if cluster.plan.has_standalone { 600 } else { 150 };
        let pause = Duration::from_micros(cluster.rng.random_range(0..longest_ms * 1_000));
        cluster.schedule(pause, Event::CacheTurn { number });
        let Some(id) = self.connection else {
            return self.connect(cluster, number);
        };
        if !self.waiting.is_empty() {
            return;
        }
        self.check(cluster, id);
        let mut pipeline: Vec<Request> = Vec::new();
        for _ in 0..cluster.rng.random_range(1..4) {
            let (prefix, reads, reads_that_write, writes) = match cluster.rng.random_bool(0.3) {
                true => (HASH, HASH_READS, HASH_READS_THAT_WRITE, HASH_WRITES),
                false => ("cached", READS, READS_THAT_WRITE, WRITES),
            };
            let (key, value) =
                (format!("{prefix}{}", cluster.rng.random_range(0..KEYS)), format!("v{}", cluster.next_number()));
            let (lines, is_read) = match cluster.rng.random_range(0..10) {
                0..3 if !self.is_readonly => {
                    (std::slice::from_ref(writes.choose(&mut cluster.rng).expect("some")), false)
                }
                _ if self.values.contains_key(&key) => continue,
                3..6 if !self.is_readonly => (*reads_that_write.choose(&mut cluster.rng).expect("some"), true),
                _ => (*reads.choose(&mut cluster.rng).expect("some"), true),
            };
            let fill = |line: &&str| {
                line.replace(" K", &format!(" {key}"))
                    .replace(" V", &format!(" {value}"))
                    .replace("'V'", &format!("'{value}'"))
            };
            pipeline.extend(lines.iter().map(|line| words(&fill(line))));
            self.waiting.extend((1..lines.len()).map(|_| None));
            self.waiting.push_back(is_read.then_some(key));
        }
        if !pipeline.is_empty() {
            let manner = if cluster.rng.random_bool(0.2) { Manner::Split } else { Manner::Whole };
            cluster.send(id, &pipeline, manner);
        }
    }

    fn connect(&mut self, cluster: &mut Cluster, number: usize) {
        let (member, port, is_readonly) = match cluster.rng.random_range(0..5) {
            0 => (cluster.leader(), Port::Listen, false),
            1 => (cluster.ready_member(), Port::Listen, true),
            _ => (cluster.ready_member(), Port::Standalone, false),
        };
        if !cluster.has_switched(member) {
            return;
        }
        let tracking =
            if cluster.rng.random_bool(0.2) { "CLIENT TRACKING ON BCAST PREFIX cached" } else { "CLIENT TRACKING ON" };
        let mut greeting = vec![words("HELLO 3"), words(&format!("SELECT {DATABASE}")), words(tracking)];
        greeting.extend(is_readonly.then(|| words("READONLY")));
        let id = cluster.connect(Owner::Cache(number), member, port);
        cluster.send(id, &greeting, Manner::Whole);
        *self = Cache {
            connection: Some(id),
            is_readonly,
            waiting: vec![None; greeting.len()].into(),
            values: BTreeMap::new(),
        };
    }

    /// Takes replies and invalidations, in the order of their arrival. After a refusal or the end, drops the cache.
    pub(crate) fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) {
        if self.connection != Some(id) {
            return;
        }
        let mut has_ended = cluster.connections[id].has_ended;
        while let Some(reply) = cluster.connections[id].replies.pop_front() {
            let text = String::from_utf8_lossy(&reply);
            if is_invalidation(&reply) {
                self.values.retain(|key, _| text.lines().all(|line| line != key && line != "_"));
                continue;
            }
            has_ended |= is_refusal(&reply);
            match self.waiting.pop_front().flatten() {
                _ if has_ended => {}
                _ if reply.starts_with(b"-") => cluster.blame(id, "a request fails".to_owned()),
                Some(key) => _ = self.values.insert(key, (last_value(&reply), cluster.term_at(id))),
                None => {}
            }
        }
        if has_ended {
            cluster.close(id);
            *self = Cache::default();
        }
    }

    fn check(&self, cluster: &mut Cluster, id: ConnectionId) {
        let (member, term) = (cluster.connections[id].member, cluster.term_at(id));
        if !cluster.has_got_all(id) || cluster.member(member).has_freed_keys() {
            return;
        }
        for (key, (cached, read_in)) in &self.values {
            let is_hash = key.starts_with(HASH);
            let [value, time_left] = if is_hash { ["HGET K f", "HPTTL K FIELDS 1 f"] } else { ["GET K", "PTTL K"] }
                .map(|line| {
                    last_value(&read(cluster.member(member).keyspace(), DATABASE, &words(&line.replace('K', key))))
                });
            // A read shows no expired key or field, although no entry may have removed it yet.
            if *cached != value && (cached.is_some() || time_left.as_deref() == Some(":-1")) {
                return cluster.blame(id, format!("a cache keeps {cached:?} for {key}, but {member} has {value:?}"));
            }
            cluster.coverage.count(if *read_in < term { Case::CachedAcrossFailover } else { Case::Cached });
            if is_hash {
                cluster.coverage.count(Case::CachedField);
            }
        }
    }
}

/// Plays a short run with dense faults, and no other clients.
pub(crate) fn play(world: &mut World) -> Result<(), String> {
    world.clients.is_idle = true;
    world.run_until(3 * SECOND);
    world.cluster.end_faults();
    world.run_until(4 * SECOND);
    world.cluster.violation.take().map_or(Ok(()), Err)
}
