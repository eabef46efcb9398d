//! A client that gives TTLs to the fields of one hash, and reads them at all members, one request after the other.
//!
//! A field must not end early or late, and none may come back once a read has missed it. The end of a field must abort a
//! transaction that watches the hash, and must be announced. The client takes another hash if it loses the reply to a write.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::pick;
use crate::simulation::timekeeping::Ttl;

/// No other clients use it.
const DATABASE: usize = 5;
const NAMES: [&str; 3] = ["a", "b", "c"];
/// The replies of `HPTTL` for a field without a TTL, and for a missing one.
const ENDLESS: i64 = -1;
const MISSING: i64 = -2;

/// In the requests, `@` stands for the key, `^` for its channel, `?` for the step's field, `%` for a new value and
/// `~` for a TTL.
const TIMES: &str = "HPTTL @ FIELDS 3 a b c";
const VALUES: &str = "HMGET @ a b c";

/// So many fields take several entries to be removed. Those that expire behind them stay stored meanwhile.
const CROWD: usize = 400;

/// What a write does to a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Nothing,
    Set,
    SetExpiring,
    SetKeeping,
    Increment,
    Expire,
    Persist,
    Delete,
}

/// These do not depend on what the field was, so they are also sent outside of transactions.
const PLAIN_WRITES: &[(Change, &str)] = &[
    (Change::Set, "HSET @ ? %"),
    (Change::SetExpiring, "HSETEX @ PX ~ FIELDS 1 ? %"),
    (Change::SetExpiring, "HSETEX @ PX ~ FIELDS 1 ? %"),
    (Change::SetExpiring, "EVAL redis.call('HSET','@','?',%)redis.call('HPEXPIRE','@',~,'FIELDS',1,'?') 0"),
    (Change::Delete, "HDEL @ ?"),
];
const OTHER_WRITES: &[(Change, &str)] = &[
    (Change::Nothing, "RENAME @ @:away; RENAME @:away @"),
    (Change::Nothing, "COPY @ @:away; DEL @; RENAME @:away @"),
    (Change::SetKeeping, "HSETEX @ KEEPTTL FIELDS 1 ? %"),
    (Change::Increment, "HINCRBY @ ? 1"),
    (Change::Expire, "HPEXPIRE @ ~ FIELDS 1 ?"),
    (Change::Expire, "HGETEX @ PX ~ FIELDS 1 ?"),
    (Change::Persist, "HPERSIST @ FIELDS 1 ?"),
    (Change::Persist, "HGETEX @ PERSIST FIELDS 1 ?"),
    (Change::Delete, "HGETDEL @ FIELDS 1 ?"),
    (Change::Delete, "HPEXPIREAT @ 1 FIELDS 1 ?"),
];

/// What the reply to a read has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Times,
    Values,
    /// The value of the step's field.
    Value,
    Pairs,
    Length,
    Existence,
}

const READS: &[(Shape, &str)] = &[
    (Shape::Times, TIMES),
    (Shape::Values, VALUES),
    (Shape::Value, "HGET @ ?"),
    (Shape::Value, "EVAL_RO return(redis.call('HGET','@','?')) 0"),
    (Shape::Pairs, "HGETALL @"),
    (Shape::Pairs, "HSCAN @ 0"),
    (Shape::Length, "HLEN @"),
    (Shape::Existence, "EXISTS @"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Read(Shape),
    PlainWrite(Change),
    /// Lets a [`CROWD`] expire at once, and then the step's field. The next step follows without a pause.
    WriteBehindCrowd,
    /// A transaction that reads the TTLs, writes, and then reads the TTLs and the values.
    Transaction(Change),
    /// Subscribes to the events of the hash, and watches it.
    Watch,
    EndWatch,
}

struct Step {
    action: Action,
    connection: ConnectionId,
    field: usize,
    value: i64,
    length: Duration,
    sent_at: Duration,
    /// The number of replies that are due.
    awaited: usize,
    /// The strings, numbers and nulls in the others.
    reported: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct Field {
    value: i64,
    ttl: Option<Ttl>,
}

/// The fields that were written, and that no read has missed since.
type Hash = [Option<Field>; NAMES.len()];

struct Watch {
    connection: ConnectionId,
    /// The fields before the `WATCH`, and the number of those that were left after it.
    before: Hash,
    left: usize,
}

#[derive(Default)]
pub(super) struct Fields {
    /// By member.
    connections: BTreeMap<usize, ConnectionId>,
    /// The number in the key's name.
    number: u64,
    hash: Hash,
    step: Option<Step>,
    /// Nothing is written during a watch.
    watch: Option<Watch>,
    /// Such a run has no watches, because a field's event comes late.
    has_crowds: bool,
}

fn may_have_ended(field: &Field, cluster: &Cluster) -> bool {
    field.ttl.is_some_and(|it| cluster.expiry.end(it, cluster.now).start <= cluster.now)
}

/// Whether a field that had `left` to live at `asked_at` is late.
fn is_late(field: &Field, asked_at: Duration, left: Duration, cluster: &Cluster) -> bool {
    field.ttl.is_some_and(|it| asked_at + left > cluster.expiry.end(it, cluster.now).end)
}

/// `None` for null.
fn number(text: &str) -> Option<i64> {
    text.trim_start_matches(':').parse().ok()
}

impl Step {
    fn ttl(&self, now: Duration) -> Option<Ttl> {
        Some(Ttl { sent_at: self.sent_at, made_at: now, length: self.length })
    }

    /// Returns the field after a write. `left` is its reply to `HPTTL`, and is changed, too.
    fn apply(&self, change: Change, old: Option<Field>, left: &mut i64, now: Duration) -> Option<Field> {
        let (kept, new) = (old.and_then(|it| it.ttl), self.ttl(now));
        let field = match change {
            Change::Nothing => old,
            Change::Set => Some(Field { value: self.value, ttl: None }),
            Change::SetExpiring => Some(Field { value: self.value, ttl: new }),
            Change::SetKeeping => Some(Field { value: self.value, ttl: kept }),
            Change::Increment => Some(Field { value: old.map_or(0, |it| it.value) + 1, ttl: kept }),
            Change::Expire => old.map(|it| Field { ttl: new, ..it }),
            Change::Persist => old.map(|it| Field { ttl: None, ..it }),
            Change::Delete => None,
        };
        *left = match field {
            None => MISSING,
            Some(Field { ttl: None, .. }) => ENDLESS,
            Some(_) if matches!(change, Change::SetExpiring | Change::Expire) => self.length.as_millis() as i64,
            Some(_) => *left,
        };
        field
    }

    /// Checks whether a field `exists`, and forgets it otherwise.
    fn check_existence(&self, field: &mut Option<Field>, exists: bool, cluster: &mut Cluster) -> Result<(), String> {
        match (*field, exists) {
            (None, true) => Err("a field is back".to_owned()),
            (Some(it), true) if is_late(&it, self.sent_at, Duration::ZERO, cluster) => Err(format!("{it:?} is late")),
            (Some(it), false) if !may_have_ended(&it, cluster) => Err(format!("{it:?} has ended early")),
            (Some(_), false) => {
                *field = None;
                cluster.coverage.count(Case::FieldExpired);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_value(&self, field: &mut Option<Field>, value: Option<i64>, cluster: &mut Cluster) -> Result<(), String> {
        self.check_existence(field, value.is_some(), cluster)?;
        (field.map(|it| it.value) == value).then_some(()).ok_or_else(|| format!("{field:?} has the value {value:?}"))
    }

    /// Checks the reply to [`TIMES`], and returns its numbers.
    fn check_times(&self, hash: &mut Hash, reported: &[String], cluster: &mut Cluster) -> Result<Vec<i64>, String> {
        let times: Vec<i64> = reported.iter().filter_map(|it| number(it)).collect();
        if times.len() != NAMES.len() {
            return Err(format!("{reported:?} are not TTLs"));
        }
        for (field, ms) in hash.iter_mut().zip(&times) {
            self.check_existence(field, *ms != MISSING, cluster)?;
            let Some(it) = field else { continue };
            let (left, end) =
                (Duration::from_millis(*ms.max(&0) as u64), it.ttl.map(|it| cluster.expiry.end(it, cluster.now)));
            let is_early = end.as_ref().is_some_and(|end| cluster.now + left < end.start);
            if (*ms == ENDLESS) != end.is_none() || is_early || is_late(it, self.sent_at, left, cluster) {
                return Err(format!("HPTTL is {ms}, but the field must end in {end:?}"));
            }
        }
        Ok(times)
    }

    fn check_read(&self, shape: Shape, hash: &mut Hash, cluster: &mut Cluster) -> Result<(), String> {
        let at = |position: usize| self.reported.get(position).and_then(|it| number(it));
        match shape {
            Shape::Times => self.check_times(hash, &self.reported, cluster).map(drop),
            Shape::Value => self.check_value(&mut hash[self.field], at(0), cluster),
            Shape::Values | Shape::Pairs => (0..NAMES.len()).try_for_each(|field| {
                let named = self.reported.iter().position(|it| it == NAMES[field]).map(|position| position + 1);
                let position = if shape == Shape::Values { Some(field) } else { named };
                self.check_value(&mut hash[field], position.and_then(at), cluster)
            }),
            Shape::Length | Shape::Existence => {
                let cap = if shape == Shape::Length { NAMES.len() } else { 1 };
                let least = hash.iter().flatten().filter(|it| !may_have_ended(it, cluster)).count().min(cap);
                let most =
                    hash.iter().flatten().filter(|it| !is_late(it, self.sent_at, Duration::ZERO, cluster)).count();
                let is_right = at(0).is_some_and(|count| (least..=most.min(cap)).contains(&(count as usize)));
                is_right.then_some(()).ok_or_else(|| format!("{shape:?} is {:?} for {hash:?}", self.reported))
            }
        }
    }

    fn check_transaction(&self, change: Change, hash: &mut Hash, cluster: &mut Cluster) -> Result<(), String> {
        let first = self.reported.get(..NAMES.len()).unwrap_or_default();
        let mut times = self.check_times(hash, first, cluster)?;
        hash[self.field] = self.apply(change, hash[self.field], &mut times[self.field], cluster.now);
        let expected = Vec::from_iter(times.into_iter().map(Some).chain(hash.map(|field| field.map(|it| it.value))));
        let reported = Vec::from_iter(self.reported.iter().map(|it| number(it)));
        reported
            .ends_with(&expected)
            .then_some(())
            .ok_or_else(|| format!("{reported:?} does not end with {expected:?}"))
    }

    /// The transaction reads the TTLs, and so does the request after it.
    fn check_watch(&self, watch: &Watch, hash: &mut Hash, cluster: &mut Cluster) -> Result<(), String> {
        let is_aborted = self.reported[0] == "_";
        let (inside, after) = self.reported.split_at(if is_aborted { 1 } else { NAMES.len() + 1 });
        if !is_aborted {
            self.check_times(hash, &inside[..NAMES.len()], cluster)?;
            if hash.iter().flatten().count() < watch.left {
                return Err("a field has expired, but a transaction that watches it runs".to_owned());
            }
        }
        self.check_times(hash, &after[..NAMES.len()], cluster)?;
        let is_announced = !std::mem::take(&mut cluster.connections[self.connection].messages).is_empty();
        if (is_aborted || is_announced) && !watch.before.iter().flatten().any(|it| may_have_ended(it, cluster)) {
            return Err(format!("no field has expired, but aborted: {is_aborted}, announced: {is_announced}"));
        }
        if hash.iter().flatten().count() < watch.left && !is_announced {
            return Err("a field has expired without a notification".to_owned());
        }
        if is_aborted {
            cluster.coverage.count(Case::FieldAbortedWatch);
        }
        Ok(())
    }
}

impl Fields {
    pub(super) fn new(cluster: &mut Cluster) -> Fields {
        Fields { has_crowds: cluster.rng.random_bool(0.3), ..Fields::default() }
    }

    /// Picks the next step at `member`, and its requests.
    fn choose(&self, member: usize, cluster: &mut Cluster) -> (Action, String) {
        // A member drops messages while it catches up after its start.
        let may_watch = cluster.machines[member].member().is_some() && cluster.is_fresh(member);
        let rng = &mut cluster.rng;
        match (rng.random_range(0..20), &self.watch) {
            (0..5, Some(_)) => {
                let lines = format!("MULTI; {TIMES}; HDEL @ none; EXEC; {TIMES}; UNSUBSCRIBE ^");
                (Action::EndWatch, lines)
            }
            (0, None) if self.has_crowds => {
                let pairs: String = (0..CROWD).map(|number| format!(" {number} x")).collect();
                let crowd = format!("HSET crowd stays x; HSETEX crowd PX ~ FIELDS {CROWD}{pairs}");
                (Action::WriteBehindCrowd, format!("{crowd}; HSETEX @ PX ~ FIELDS 1 ? %"))
            }
            (0, None) if may_watch => (Action::Watch, format!("SUBSCRIBE ^; WATCH @; {TIMES}")),
            (1..5, None) => {
                let (change, line) = pick(PLAIN_WRITES, rng);
                (Action::PlainWrite(change), line.to_owned())
            }
            (5..9, None) => {
                let (change, line) = pick(&[PLAIN_WRITES, OTHER_WRITES].concat(), rng);
                (Action::Transaction(change), format!("MULTI; {TIMES}; {line}; {TIMES}; {VALUES}; EXEC"))
            }
            _ => {
                let (shape, line) = pick(READS, rng);
                (Action::Read(shape), line.to_owned())
            }
        }
    }

    fn finish(&mut self, step: &Step, cluster: &mut Cluster) -> Result<(), String> {
        match step.action {
            Action::Read(shape) => step.check_read(shape, &mut self.hash, cluster)?,
            Action::PlainWrite(change) => self.hash[step.field] = step.apply(change, None, &mut 0, cluster.now),
            Action::WriteBehindCrowd => {
                self.hash[step.field] = step.apply(Change::SetExpiring, None, &mut 0, cluster.now)
            }
            Action::Transaction(change) => step.check_transaction(change, &mut self.hash, cluster)?,
            Action::Watch => {
                let before = self.hash;
                step.check_times(&mut self.hash, &step.reported, cluster)?;
                self.watch =
                    Some(Watch { connection: step.connection, before, left: self.hash.iter().flatten().count() });
            }
            Action::EndWatch => step.check_watch(&self.watch.take().expect("it has begun"), &mut self.hash, cluster)?,
        }
        Ok(())
    }

    fn lose(&mut self, id: ConnectionId, cluster: &mut Cluster) {
        self.connections.retain(|_, it| *it != id);
        self.watch.take_if(|it| it.connection == id);
        let lost = self.step.take_if(|it| it.connection == id);
        if lost.is_some_and(|it| !matches!(it.action, Action::Read(_) | Action::Watch | Action::EndWatch)) {
            (self.number, self.hash) = (cluster.next_number(), Hash::default());
        }
    }
}

impl Probe for Fields {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let member = cluster.ready_member();
        if self.step.is_some() || !cluster.has_switched(member) {
            return Ok(());
        }
        let Some(&id) = self.connections.get(&member) else {
            if let Some(id) = connect(cluster, owner, member) {
                send(cluster, id, &["HELLO 3", &format!("SELECT {DATABASE}"), "CONFIG SET notify-keyspace-events Kh"]);
                self.connections.insert(member, id);
            }
            return Ok(());
        };
        if cluster.connections[id].is_waiting() {
            return Ok(());
        }
        let (action, mut lines) = self.choose(member, cluster);
        if self.has_crowds && matches!(action, Action::PlainWrite(_) | Action::Transaction(_)) {
            // A trial then writes the field that the cleanup reaches last.
            lines += "; EVAL return(redis.call('HMSET','crowd',99,'x')) 0";
        }
        let connection = self.watch.as_ref().filter(|_| action == Action::EndWatch).map_or(id, |it| it.connection);
        if action == Action::Watch {
            cluster.connections[id].messages.clear();
        }
        let longest_ms = match action {
            Action::WriteBehindCrowd => 2,
            _ => pick(&[100, 300, 300, 2_000, 60_000], &mut cluster.rng),
        };
        let (ms, field) = (cluster.rng.random_range(1..longest_ms), cluster.rng.random_range(0..NAMES.len()));
        let value = cluster.next_number() as i64;
        let lines = lines.replace('?', NAMES[field]).replace('%', &value.to_string()).replace('~', &ms.to_string());
        let key = format!("fields{}", self.number);
        let channel = format!("__keyspace@{DATABASE}__:{key}");
        let lines = Vec::from_iter(lines.split("; ").map(|it| it.replace('@', &key).replace('^', &channel)));
        send(cluster, connection, &lines);
        let (length, sent_at) = (Duration::from_millis(ms), cluster.now);
        self.step = Some(Step {
            action,
            connection,
            field,
            value,
            length,
            sent_at,
            awaited: lines.len(),
            reported: Vec::new(),
        });
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while let Some(news) = next_news(cluster, id) {
            let reply = match news {
                News::Reply(reply) if reply.starts_with('-') => return Err((id, "a request fails".to_owned())),
                News::Reply(reply) => reply,
                News::End => {
                    self.lose(id, cluster);
                    break;
                }
            };
            let Some(step) = self.step.as_mut().filter(|it| it.connection == id) else { continue };
            let lines = reply.lines().filter(|line| !reply.starts_with('>') && !line.starts_with(['+', '*', '$', '%']));
            step.reported.extend(lines.map(str::to_owned));
            step.awaited -= 1;
            if let Some(step) = self.step.take_if(|it| it.awaited == 0) {
                self.finish(&step, cluster).map_err(|what| (id, what))?;
                if step.action == Action::WriteBehindCrowd {
                    self.take_turn(cluster, cluster.connections[id].owner)?;
                }
            }
        }
        Ok(())
    }
}
