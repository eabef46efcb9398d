//! Checks the replicas' recorded variables against three rules of Raft, which [`Rule`] lists.
//!
//! The variables for the log, the role and the term are only guessed, and the meaning of the replicas' own messages is
//! unknown. So each check gives the program the benefit of the doubt, and reports nothing where a correct design could
//! explain the recording. Each finding names the variables on which it is based, so that the user can judge it.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *read* is the receipt of one datagram.
//! - A *point* is a moment in one replica's execution, between two recorded events.
//! - A *reign* is a period in which a replica was leader, according to the variable that is taken for its role.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time.
//! - A put is recognized in a variable by its value, which the bench has chosen (`puts.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::puts::{MIN_PUTS, Puts, is_named_log};
use super::recorded_run::{Header, Point, REACTION_TIME, RecordedRun, format_value, list_ids};
use super::roles::{Reign, Roles};
use crate::record::exchange::Request;
use crate::record::sight::{Edit, Read, Scope, SourceLocation, Value};
use crate::verdict::causes::{join_with_and, refuses, seconds};
use leasekv::id::Id;

/// How many reads before an append are searched for the message that carried the new entry.
const MAX_READS_BACK: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A leader has read votes from a majority since its term began.
    Votes,
    /// After an append, the follower's log equals the sender's up to that entry.
    Logs,
    /// A majority has logged a put before it is applied or acknowledged.
    Commits,
}

/// A broken rule.
#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub rule: Rule,
    pub point: Point,
    pub text: String,
    /// The call stack at which the rule was broken, innermost frame first.
    pub locations: Vec<SourceLocation>,
}

/// Checks that a replica had heard from a majority between the start of its election and becoming leader. Any message
/// from another replica counts as a vote, so a violation is real whatever the messages mean. Returns the violation, or
/// `None` if there is none or the recording cannot show one.
pub(super) fn votes(run: &RecordedRun<'_>, roles: &Roles<'_>, reign: &Reign) -> Option<Violation> {
    let (point, id) = (reign.start, reign.start.id);
    // A value such as `1` may be a candidate's, if candidates answer clients. A replica becomes a candidate on a
    // timeout, so such a value counts only if the replica took it on another replica's message.
    if !roles.is_named && run.triggering_read(point).and_then(|read| run.sender(read)).is_none() {
        return None;
    }
    let began = run.before_change(id, roles.election_start(run, reign)?);
    // `began` is the change of the term or role that seems to start the election. If that change directly follows
    // another replica's message, the election may have started earlier, so nothing is reported. For example, some
    // programs raise their term only when they win. The variable may also be a mere copy of a message's term.
    let mut just_read = run.reads_before(began).iter().rev().take_while(|read| began.time <= read.time + REACTION_TIME);
    if just_read.any(|read| run.sender(read).is_some()) {
        return None;
    }
    let reads = &run.reads_before(point)[run.reads_before(began).len()..];
    let heard: BTreeSet<Id> = reads.iter().filter_map(|read| run.sender(read)).filter(|sender| *sender != id).collect();
    let change = run.change(id, began.changes);
    let Edit::Set(value) = &change.edit else { return None };
    (heard.len() + 1 < run.majority()).then(|| {
        let text = format!(
            "{}. Since `{}` became {} at {}, it had read {}, but a leader needs the votes of {} of {} replicas",
            describe_becoming_leader(run, reign),
            run.name(id, change.variable),
            format_value(value),
            seconds(change.time),
            if heard.is_empty() {
                "no other replica's message".to_owned()
            } else {
                format!("messages of {} only", list_ids(heard))
            },
            run.majority(),
            run.report.config.replicas,
        );
        Violation { rule: Rule::Votes, point, text, locations: run.change_stack(point).to_vec() }
    })
}

/// Describes the change of the role variable with which a replica became leader.
pub(super) fn describe_becoming_leader(run: &RecordedRun<'_>, reign: &Reign) -> String {
    let (point, change) = (reign.start, run.change(reign.start.id, reign.start.changes));
    let value = if let Edit::Set(value) = &change.edit { format_value(value) } else { String::new() };
    format!(
        "at {}, `{}` of {} became {value}{}",
        seconds(point.time),
        run.name(point.id, change.variable),
        point.id,
        run.code.at(change.stack),
    )
}

/// A period in which a follower's log differed from that of the replica which sent it entries.
pub(super) struct Difference<'a> {
    pub violation: Violation,
    pub sender: Id,
    pub until: Duration,
    /// The values of the follower's and the sender's put at the first index that differs.
    pub values: [Option<&'a str>; 2],
    /// The message with which the difference began.
    append: &'a Read,
}

impl Difference<'_> {
    /// Whether the difference keeps the follower from taking further entries: it has replied to later messages of that
    /// type, and each reply was a refusal. Silence proves nothing, because a program need not answer every type.
    pub(super) fn blocks_replication(&self, run: &RecordedRun<'_>) -> bool {
        let (id, kind) = (self.violation.point.id, Header::of(&self.append.text).kind);
        let later = run.replica(id).sends.iter().filter(|sent| sent.order > self.append.order);
        let replies = later.filter(|sent| {
            run.triggering_read(run.before_send(id, sent)).is_some_and(|read| {
                let header = Header::of(&read.text);
                let is_reply = sent.header.as_ref().is_some_and(|(to, _)| Some(*to) == header.src);
                read.order > self.append.order && header.kind == kind && is_reply
            })
        });
        let mut replies = replies.peekable();
        replies.peek().is_some() && replies.all(|sent| refuses(&sent.text))
    }
}

/// The puts in a replica's log, by index.
#[derive(Clone, Default)]
struct Log<'a> {
    slots: Vec<Option<&'a str>>,
    /// When an entry was last removed or replaced.
    truncated_at: Duration,
    /// The changes of the log since the replica's last read, as indices into the replica's recorded changes.
    step: Vec<usize>,
    /// The highest log index at which those changes added a put.
    added: Option<usize>,
    /// The log's former first put, if the changes since the last read removed it together with several others. That is
    /// a sign of a compaction.
    dropped: Option<&'a str>,
}

impl<'a> Log<'a> {
    /// Applies a recorded edit. Returns `false` if the variable turns out not to be a plain log: it is not a list, or
    /// it has dropped entries from its front and kept later ones.
    fn apply(&mut self, puts: &Puts<'a>, edit: &Edit, time: Duration) -> bool {
        let length = self.slots.len();
        let (mut at, removed, inserted) = match edit {
            Edit::Set(Value::List(_, items)) => (0, length, &items[..]),
            Edit::Splice { at, removed, inserted } => (length.min(*at), *removed, &inserted[..]),
            Edit::Gone | Edit::Set(Value::Plain(_)) => (0, length, &[][..]),
            _ => return false,
        };
        let first = self.slots.iter().flatten().next().copied();
        let new: Vec<_> = inserted.iter().map(|entry| puts.in_entry(entry)).collect();
        let old: Vec<_> = self.slots.splice(at..length.min(at.saturating_add(removed)), new.iter().copied()).collect();
        let same = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
        at += same;
        if same < old.len() {
            self.truncated_at = time;
            self.added = self.added.filter(|index| *index < at);
        }
        self.added = new[same..].iter().rposition(Option::is_some).map(|offset| at + offset).or(self.added);
        let now = self.slots.iter().flatten().next().copied();
        if first != now && *edit != Edit::Gone && old.iter().flatten().count() >= MIN_PUTS {
            self.dropped = self.dropped.or(first);
        }
        let has_tail = at + (new.len() - same) < self.slots.len() || now.is_some() && old.contains(&now);
        !(first.is_some() && first != now && has_tail)
    }
}

/// Compares each follower's log with the sender's after each message that added a put to the follower's log. Returns
/// the periods in which they differed. The result is empty if no variable behaves like a plain log.
pub(super) fn logs<'a>(run: &RecordedRun<'a>, puts: &Puts<'a>, roles: &Roles<'_>) -> Vec<Difference<'a>> {
    let Some(name) = puts.log else { return Vec::new() };
    let histories = run.ids().filter_map(|id| Some((id, run.history(id, run.variable(id, name)?))));
    let mut changes: Vec<(Point, Option<&usize>)> = histories
        .flat_map(|(id, all)| {
            all.iter().enumerate().map(move |(at, change)| (run.before_change(id, *change), all.get(at + 1)))
        })
        .collect();
    changes.sort_by_key(|(point, _)| point.time);
    let mut logs = vec![Log::default(); run.ids().count()];
    // `open` has the followers whose logs still differ, each with the index of its difference in `found`.
    let (mut found, mut open) = (Vec::<Difference<'a>>::new(), BTreeMap::<Id, usize>::new());
    // A list that is not named like a log counts as one only once a follower's copy has matched the sender's.
    let mut is_log = is_named_log(name);
    for (point, next) in changes.into_iter().filter(|(point, _)| run.is_watched(point.time)) {
        let (id, log) = (point.id, &mut logs[usize::from(point.id.0)]);
        if !log.apply(puts, &run.change(id, point.changes).edit, point.time) {
            return Vec::new();
        }
        log.step.push(point.changes);
        let reads = run.reads_before(point);
        // Compare only after the last change for this message, because the log may be inconsistent in between.
        if next.is_some_and(|&change| run.reads_before(run.before_change(id, change)).len() == reads.len()) {
            continue;
        }
        // After a compaction, the indices of two logs no longer correspond.
        if log.dropped.take().is_some_and(|first_put| !log.slots.contains(&Some(first_put))) {
            open.values().for_each(|at| found[*at].until = point.time);
            break;
        }
        let (step, added) = (std::mem::take(&mut log.step), log.added.take());
        let own = &logs[usize::from(id.0)].slots;
        let Some((index, value)) = added.and_then(|index| Some((index, (*own.get(index)?)?))) else { continue };
        let brought = reads.iter().rev().take(MAX_READS_BACK).find(|read| read.text.contains(value));
        let Some(append) = brought else { continue };
        let Some((sender, sent)) = run.send_of(append).filter(|send| send.0 != id) else { continue };
        let other = &logs[usize::from(sender.0)];
        // The sender's current log proves nothing if it was truncated after the send, or lacks the put.
        if other.truncated_at >= sent.time || !other.slots.contains(&Some(value)) {
            continue;
        }
        match (0..=index).find(|&at| own.get(at) != other.slots.get(at)) {
            None => {
                is_log = true;
                open.remove(&id).into_iter().for_each(|at| found[at].until = point.time);
            }
            Some(_) if open.contains_key(&id) => {}
            // A follower may forward a client's put to the leader. That is not replication, so the logs may differ.
            Some(_) if roles.reign_at(point).is_some() || Header::of(&sent.text).kind == "put" => {}
            Some(at) => {
                let entry = |slots: &[Option<&str>]| entry(run, slots.get(at).copied());
                let locations =
                    step.iter().filter_map(|change| run.code.locations(run.change(id, *change).stack?).first());
                let mut lines: Vec<String> = locations.map(|location| run.code.location(location)).collect();
                lines.dedup();
                lines.truncate(2);
                let text = format!(
                    "at {}, {id} took {} from {sender} into `{name}`{}, and then the two differed: at index {at}, {id} had \
                     {}, and {sender} had {}. A follower's log must equal the sender's up to the new entry",
                    seconds(point.time),
                    put_with(run, Some(value)),
                    if lines.is_empty() {
                        String::new()
                    } else {
                        format!(", which it changed at {}", join_with_and(&lines))
                    },
                    entry(own),
                    entry(&other.slots),
                );
                let point = run.before_change(id, step[0]);
                let violation =
                    Violation { rule: Rule::Logs, point, text, locations: run.change_stack(point).to_vec() };
                let values = [own[at], other.slots.get(at).copied().flatten()];
                open.insert(id, found.len());
                found.push(Difference { violation, sender, until: Duration::MAX, values, append });
            }
        }
    }
    if is_log { found } else { Vec::new() }
}

/// Describes a log's entry at some index. The outer `None` means that there is no entry, and the inner one that the
/// entry has no put.
#[allow(clippy::option_option)]
pub(super) fn entry(run: &RecordedRun<'_>, slot: Option<Option<&str>>) -> String {
    match slot {
        None => "no entry".to_owned(),
        Some(None) => "an entry without a put".to_owned(),
        Some(value) => put_with(run, value),
    }
}

fn put_with(run: &RecordedRun<'_>, value: Option<&str>) -> String {
    run.requests().iter().find(|put| put.value.as_deref() == value).map_or_else(String::new, |put| run.put_name(put))
}

/// Checks that a majority had logged `put` before it was acknowledged or applied. To avoid false alarms, a replica
/// counts as having logged it if any of its attributes or globals has held the put's value.
pub(super) fn commit(run: &RecordedRun<'_>, puts: &Puts<'_>, put: &Request) -> Option<Violation> {
    let (log, value) = (puts.log?, put.value.as_deref()?);
    let holders = |time: Duration| {
        run.ids().filter(move |&id| {
            puts.of(id).of(value).iter().any(|hold| {
                // Use the time of the read that caused the change, because a follower may reply first and append
                // afterwards. A change without a call stack always counts: the tracer noticed it late, so it may be
                // older than its timestamp.
                let (point, change) = (run.before_change(id, hold.gained), run.change(id, hold.gained));
                (change.stack.is_none() || run.triggering_read(point).map_or(point.time, |read| read.time) <= time)
                    && run.replica(id).variables[hold.variable].scope != Scope::Local
                    && (run.name(id, hold.variable) == log || !run.holds_messages(id, hold.variable))
            })
        })
    };
    let is_early = |point: &Point| run.is_watched(point.time) && holders(point.time).count() < run.majority();
    let acknowledged = run.ok_of(put).filter(|(id, sent)| is_early(&run.before_send(*id, sent))).map(|(id, sent)| {
        (
            run.before_send(id, sent),
            run.code.creating_stack(sent),
            format!("acknowledged put #{}", put.number),
            run.code.sent_at(sent),
        )
    });
    let applied = || {
        let store = puts.store?;
        let holds =
            run.ids().filter_map(|id| Some(run.before_change(id, puts.holds(run, id, store, put).first()?.gained)));
        let point = holds.min_by_key(|point| point.time).filter(is_early)?;
        let stack = run.change(point.id, point.changes).stack;
        Some((point, run.change_stack(point), format!("wrote {} to `{store}`", run.put_name(put)), run.code.at(stack)))
    };
    let (point, locations, what, at) = acknowledged.or_else(applied)?;
    let then = |id: Id| if id == point.id { point } else { run.after(id, point.time) };
    if !run.ids().all(|id| run.was_recorded(then(id), log)) {
        return None;
    }
    let logged =
        run.ids().filter(|&id| puts.holds(run, id, log, put).iter().any(|hold| hold.gained < then(id).changes));
    let logged = match list_ids(logged) {
        nobody if nobody.is_empty() => "no replica".to_owned(),
        some => format!("only {some}"),
    };
    let text = format!(
        "at {}, {} {what}{at}. Until then {logged} had had it in `{log}`, but {} of {} replicas must log a put first",
        seconds(point.time),
        point.id,
        run.majority(),
        run.report.config.replicas,
    );
    // If a follower confirmed the put without logging it, the leader was misled. Then point at that follower's reply.
    let reply = run.handled_read(point).and_then(|read| run.send_of(read)).filter(|(id, sent)| {
        let has_come = run.handled_read(run.before_send(*id, sent)).is_some_and(|read| read.text.contains(value));
        has_come && !refuses(&sent.text) && puts.never_had(run, then(*id), log, put)
    });
    let (point, locations, text) = match reply {
        Some((id, sent)) => {
            (run.before_send(id, sent), run.code.creating_stack(sent), format!("{text}. {id} had replied without it"))
        }
        None => (point, locations, text),
    };
    Some(Violation { rule: Rule::Commits, point, text, locations: locations.to_vec() })
}
