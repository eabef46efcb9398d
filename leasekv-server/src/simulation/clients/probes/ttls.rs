//! A client that rewrites one key of any type, changes its TTL, and asks for the time that it has left.
//!
//! It stays with its key through all faults, unless it loses the reply to a write. So each `PTTL` judges the log's clock.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Complaint, News, Probe, connect, integers, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::judge::read;
use crate::simulation::timekeeping::Ttl;

/// No other clients use it.
const DATABASE: usize = 3;
/// The replies of `PTTL` for a key without a TTL, and for a missing one.
const ENDLESS: i64 = -1;
const MISSING: i64 = -2;

/// How to let a key grow by one, and to measure it. `@` stands for the key, and `%` for a new word.
type Kind = [&'static str; 2];
const STRING: Kind = ["APPEND @ x", "STRLEN @"];
const KINDS: [Kind; 6] = [
    STRING,
    ["RPUSH @ %", "LLEN @"],
    ["HSET @ % x", "HLEN @"],
    ["SADD @ %", "SCARD @"],
    ["ZADD @ 1 %", "ZCARD @"],
    ["XADD @ * field %", "XLEN @"],
];

/// What a transaction does besides letting the key grow by two.
#[derive(Clone, Copy)]
enum Change {
    Nothing,
    Rename,
    Expire(Duration),
    Persist,
    /// Deletes the key, and gives it this type.
    Replace(Kind),
    /// Makes it a string, whatever it was.
    Overwrite,
}

#[derive(Clone, Copy)]
struct Key {
    number: u64,
    kind: Kind,
    /// Zero until the first write.
    size: i64,
    ttl: Option<Ttl>,
}

#[derive(Default)]
pub(super) struct Ttls {
    connection: Option<ConnectionId>,
    key: Option<Key>,
    /// When the unanswered requests were sent, and their change if they write.
    pending: Option<(Duration, Option<Change>)>,
}

impl Key {
    fn lines(&mut self, change: Option<Change>, cluster: &mut Cluster) -> Vec<String> {
        self.kind = match change {
            Some(Change::Replace(kind)) => kind,
            Some(Change::Overwrite) => STRING,
            _ => self.kind,
        };
        let ([grow, measure], expire) = (self.kind, |it: Duration| format!("PEXPIRE @ {}", it.as_millis()));
        let lines = match change {
            None => vec!["PTTL @".to_owned()],
            Some(change) => {
                let middle: &[&str] = match change {
                    Change::Nothing => &[grow, grow],
                    Change::Rename => &[grow, "RENAME @ @:away", "RENAME @:away @", grow],
                    Change::Expire(length) => &[grow, &expire(length), grow],
                    Change::Persist => &[grow, "PERSIST @", grow],
                    Change::Replace(_) => &["DEL @", grow, grow],
                    Change::Overwrite => &["SET @ ", grow, grow],
                };
                [&["MULTI", "PTTL @"], middle, &["PTTL @", measure, "EXEC"]]
                    .concat()
                    .into_iter()
                    .map(Into::into)
                    .collect()
            }
        };
        let key = format!("mortal{}", self.number);
        lines.iter().map(|line| line.replace('@', &key).replace('%', &cluster.next_number().to_string())).collect()
    }

    /// Checks the reply to a `PTTL` that was sent at `asked_at`.
    fn check_time_left(&self, left: i64, asked_at: Duration, cluster: &mut Cluster) -> Result<(), String> {
        let Some(ttl) = self.ttl else {
            let expected = if self.size == 0 { MISSING } else { ENDLESS };
            return (left == expected).then_some(()).ok_or(format!("PTTL is {left} instead of {expected}"));
        };
        let (end, time_left) = (cluster.expiry.end(ttl, cluster.now), Duration::from_millis(left.max(0) as u64));
        let is_early = cluster.now + time_left < end.start;
        let is_late = left != MISSING && asked_at + time_left > end.end;
        if cluster.expiry.has_guessed_since(ttl.sent_at) && end.start > cluster.now {
            cluster.coverage.count(Case::TtlAfterDowntime);
        }
        match left == ENDLESS || is_early || is_late {
            true => Err(format!("PTTL is {left}, but the key must end in {end:?}")),
            false => Ok(()),
        }
    }

    /// Takes the integers in the reply to a transaction.
    fn change(&mut self, change: Change, reported: &[i64], sent_at: Duration, now: Duration) -> Result<(), String> {
        let (before, is_new) =
            (reported[0], reported[0] == MISSING || matches!(change, Change::Replace(_) | Change::Overwrite));
        self.size = if is_new { 2 } else { self.size + 2 };
        let left;
        (self.ttl, left) = match change {
            Change::Expire(length) => (Some(Ttl { sent_at, made_at: now, length }), length.as_millis() as i64),
            Change::Nothing | Change::Rename if !is_new => (self.ttl, before),
            _ => (None, ENDLESS),
        };
        let is_right = reported.ends_with(&[left, self.size]);
        is_right
            .then_some(())
            .ok_or(format!("{reported:?} does not end with the TTL {left} and the size {}", self.size))
    }
}

impl Probe for Ttls {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        if self.pending.is_some() || !cluster.rng.random_bool(0.4) {
            return Ok(());
        }
        let Some(id) = self.connection else {
            let member = cluster.ready_member();
            self.connection = connect(cluster, owner, member);
            self.connection.inspect(|id| send(cluster, *id, &[format!("SELECT {DATABASE}")]));
            return Ok(());
        };
        if let Some(member) = cluster.machines[cluster.connections[id].member].member() {
            let [stored, alive] = ["DBSIZE", "KEYS *"].map(|line| read(member.keyspace(), DATABASE, &words(line)));
            if !alive[1..].starts_with(&stored[1..]) {
                return Err((id, "an entry has left an expired key in memory".to_owned()));
            }
        }
        let (number, kind) = (cluster.next_number(), *KINDS.choose(&mut cluster.rng).expect("there are some"));
        let key = self.key.get_or_insert(Key { number, kind, size: 0, ttl: None });
        let longest_ms = [200, 2_000, 60_000][cluster.rng.random_range(0..3)];
        let expire = Change::Expire(Duration::from_millis(cluster.rng.random_range(1..longest_ms)));
        let others = [Change::Nothing, Change::Rename, Change::Persist, Change::Replace(kind), Change::Overwrite];
        let change = match cluster.rng.random_range(0..10) {
            0..3 => others.choose(&mut cluster.rng).copied(),
            3 => Some(expire),
            4..9 if key.ttl.is_none() => Some(expire),
            _ => None,
        };
        let lines = key.lines(change, cluster);
        send(cluster, id, &lines);
        self.pending = Some((cluster.now, change));
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while let Some(news) = next_news(cluster, id).filter(|_| self.connection == Some(id)) {
            let News::Reply(reply) = news else {
                let has_lost_write = self.pending.take().is_some_and(|(_, change)| change.is_some());
                (self.connection, self.key) = (None, self.key.filter(|_| !has_lost_write));
                break;
            };
            let reported = integers(&reply);
            match (self.pending, &mut self.key, reported.first()) {
                _ if reply.starts_with('+') => {}
                (Some((sent_at, change)), Some(key), Some(left)) => {
                    self.pending = None;
                    let checked = key.check_time_left(*left, sent_at, cluster);
                    let changed = change.map_or(Ok(()), |change| key.change(change, &reported, sent_at, cluster.now));
                    checked.and(changed).map_err(|what| (id, what))?;
                    self.key.take_if(|_| *left == MISSING && change.is_none());
                }
                _ => return Err((id, "a reply is wrong".to_owned())),
            }
        }
        Ok(())
    }
}
