//! Explains a get that returned a wrong value: it missed an acknowledged put, or returned a put too early.
//!
//! The analysis identifies that put, and follows its value through the variables of the replica that answered the get.
//! It reports those of these findings that apply:
//!
//! - The put was acknowledged or applied before a majority had logged it, unless it was replicated in time all the same.
//! - The logs diverged.
//! - A caught exception interrupted the handling of the put.
//! - The answering replica never stored the put, lost it again, or logged it without applying it.
//! - A replica without the put became leader, or the answering replica still acted as leader beside another one.
//!
//! The last finding is the line that sent the answer.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *finding* is a sentence for the report, often with an *excerpt* of the replica's source.
//! - The *log* and the *store* are the variables that are taken for the Raft log and the key-value map (`puts.rs`).
//! - A put is *early* if the get returned its value, which it should not have done yet.
//! - A *reign* is a period in which a replica was leader, according to the variable that is taken for its role.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time.
//! - In the functions below, `point` is the moment just before the wrong answer was sent. A result of `None` only means
//!   that the function stopped early.

use std::time::Duration;

use super::puts::describe_holds;
use super::recorded_run::{Header, Point, RecordedRun};
use super::roles::Reign;
use super::stalls::Stall;
use super::steps::{add_handling, add_reaction, arrival, reading};
use super::{Notes, Watched, checks, exceptions, excerpts};
use crate::record::exchange::Request;
use crate::record::sight::Value;
use crate::record::syntax::Role;
use crate::verdict::causes::{Claim, Diagnosis, refuses, seconds};

/// Adds the findings for the wrong get of `cause` to `notes`.
pub(super) fn explain(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    cause: &Diagnosis,
    notes: &mut Notes,
) -> Option<()> {
    let requests = run.requests();
    let get = cause
        .evidence
        .iter()
        .rev()
        .find_map(|item| requests.get(item.request? as usize).filter(|request| request.value.is_none()))?;
    let (id, sent) = run.ok_of(get)?;
    let (point, returned) = (run.before_send(id, sent), Header::of(&sent.text).value.unwrap_or_default());
    let is_done = |put: &Request, time| put.ok.is_some_and(|(ok, _)| ok <= time);
    let to_key = requests
        .iter()
        .filter(|request| request.key == get.key && request.value.is_some() && request.time <= sent.time);
    let source = to_key.clone().filter(|put| put.value.as_deref() == Some(&returned));
    let early =
        source.clone().next().filter(|_| !source.clone().any(|put| is_done(put, get.ok.map_or(sent.time, |ok| ok.0))));
    let evidenced =
        cause.evidence.iter().filter(|item| !item.is_guess).filter_map(|item| requests.get(item.request? as usize));
    // The put to follow is the first one that the cause's evidence names. If there is none, it is the early put, or
    // else the last put to the key that was acknowledged before the answer.
    let put = evidenced
        .clone()
        .find(|request| request.value.is_some())
        .or(early)
        .or_else(|| to_key.filter(|put| is_done(put, sent.time)).max_by_key(|put| put.ok))?;
    let is_early = put.value.as_deref() == Some(&returned);

    let Watched { puts, roles, differences } = watched;
    let mut answer = format!("{id} sent that answer{}", run.code.sent_at(sent));
    if !run.is_watched(point.time) {
        notes.add_explained(run, point, answer, run.code.creating_stack(sent));
        return Some(());
    }
    if roles.reign_at(point).is_some() {
        notes.settled.push(Claim::FollowerAnswersGets);
    }
    let value = put.value.as_deref();
    let difference =
        differences.iter().filter(|difference| difference.violation.point.time <= point.time).find(|difference| {
            difference.values.contains(&value) || difference.violation.point.id == id && difference.until >= put.time
        });
    // If a follower answered the get, an early commit is not the cause: a follower's store lags even if the leader
    // waits for a majority.
    let is_from_follower = roles.reign_at(point).is_none()
        && cause.guesses.iter().any(|guess| guess.claims.contains(&Claim::FollowerAnswersGets));
    if !is_from_follower && (is_early || !was_replicated_in_time(run, watched, point, put, get)) {
        notes.add_violation(run, checks::commit(run, puts, put).filter(|violation| violation.point.time <= point.time));
    }
    if let Some(difference) = difference {
        notes.add_violation(run, Some(difference.violation.clone()));
    } else {
        report_log_conflict(run, watched, point, put, notes);
    }
    let caught = exceptions::caught(run, put.time);
    let suspect = caught.iter().find(|exception| exception.concerns(run, watched, put, id));
    if let Some(suspect) = suspect {
        suspect.show(run, notes);
    }
    // Choose the order of two findings. Normally the put's path through the variables comes first. But if the replica
    // had not received the put when it became leader, its election is more important.
    let before = run.reads_before(
        roles.reign_at(point).filter(|reign| reign.start.time < put.time).map_or(point, |reign| reign.start),
    );
    let has_received_put = is_early || before.iter().any(|read| value.is_some_and(|value| read.text.contains(value)));
    if has_received_put {
        report_put_history(run, watched, point, put, is_early, notes);
    }
    if !is_early {
        report_leaders(run, watched, point, put, notes);
    }
    if !has_received_put {
        report_put_history(run, watched, point, put, is_early, notes);
    }
    let mut holds = puts.of(id).kept(run, point, &returned);
    holds.retain(|hold| !is_early && hold.lasts_at(point) && puts.log != Some(run.name(id, hold.variable)));
    if let Some(location) = describe_holds(run, point, &holds).pop() {
        answer += &format!(". As for the value in it, {location}");
    }
    let role = roles.role.filter(|_| roles.reign_at(point).is_none()).and_then(|role| run.variable(id, role.0));
    notes.extra_findings += 1;
    let stall = Stall { id: Some(id), since: put.time };
    notes.add_with_excerpt(point, answer, excerpts::answered(run, point, run.code.creating_stack(sent), stall));
    notes.add_values(run, point, role.as_slice());
    notes.add_values(run, point, &variables_if_unapplied(run, watched, point, put).unwrap_or_default());
    if let (None, Some(other)) = (suspect, caught.first()) {
        other.mention(run, notes);
    }
    Some(())
}

/// Whether `put` got where `get` needed it, so that an early `ok` did no harm.
///
/// The replica that answered must have had the put in its log. If it had sent the `ok` itself, that proves nothing, so a
/// majority must also have logged the put before the get arrived.
fn was_replicated_in_time(
    run: &RecordedRun<'_>,
    Watched { puts, .. }: &Watched<'_>,
    point: Point,
    put: &Request,
    get: &Request,
) -> bool {
    let has = |point: Point| puts.log.is_some_and(|log| puts.has(run, point, log, put));
    let asked = get.received.map_or(point.time, |(time, _)| time.min(point.time));
    let is_successor = put.ok.is_some_and(|(_, by)| by != point.id);
    has(point) && (is_successor || run.ids().filter(|id| has(run.after(*id, asked))).count() >= run.majority())
}

/// If `put` is in the log but was never applied to the store, returns the variables that may show why: the log, and
/// those in the conditions around the writes to the store.
fn variables_if_unapplied(
    run: &RecordedRun<'_>,
    Watched { puts, .. }: &Watched<'_>,
    point: Point,
    put: &Request,
) -> Option<Vec<usize>> {
    let log = puts.log.filter(|name| puts.has(run, point, name, put))?;
    let store = puts.store.filter(|name| puts.never_had(run, point, name, put))?;
    let paths =
        run.code.writers(store).flat_map(|writer| run.code.guards(writer)).flat_map(|guard| guard.0.names(Role::Read));
    let variables: std::collections::BTreeSet<_> =
        paths.chain([log]).filter_map(|path| run.variable(point.id, path)).collect();
    Some(Vec::from_iter(variables))
}

/// Reports that another replica acknowledged `put` while the replica that answered the get had a different entry at the
/// same log index.
fn report_log_conflict(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    point: Point,
    put: &Request,
    notes: &mut Notes,
) -> Option<()> {
    let (name, (by, ok)) =
        (watched.puts.log?, run.ok_of(put).filter(|ok| ok.0 != point.id && ok.1.time <= point.time)?);
    let then = run.before_send(by, ok);
    let slots = |point: Point| match run.value(point, run.variable(point.id, name)?)? {
        Value::List(_, items) => Some(items.iter().map(|entry| watched.puts.in_entry(entry)).collect::<Vec<_>>()),
        _ => None,
    };
    let (own, other) = (slots(then)?, slots(run.after(point.id, then.time))?);
    let index = own.iter().position(|slot| *slot == put.value.as_deref())?;
    let instead = other.get(index).copied().filter(|_| !other.contains(&own[index]))?;
    let last = run.before_change(by, *run.history_before(then, run.variable(by, name)?).last()?);
    let text = format!(
        "at {}, the logs differed: at index {index} of `{name}`, {by} had {}, and {} had {}. {by} had last changed it{}{}",
        seconds(then.time),
        run.put_name(put),
        point.id,
        checks::entry(run, Some(instead)),
        run.code.at(run.change(by, last.changes).stack),
        run.triggering_read(last).map_or_else(String::new, |read| format!(", after it read {}", arrival(run, read))),
    );
    notes.add_explained(run, last, text, run.change_stack(last));
    Some(())
}

/// Reports which variables of the answering replica gained and lost `put`, or that it never stored the put.
fn report_put_history(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    point: Point,
    put: &Request,
    is_early: bool,
    notes: &mut Notes,
) -> Option<()> {
    let (puts, id, value, number) = (&watched.puts, point.id, put.value.as_deref()?, put.number);
    let holds = puts.of(id).since_arrival(run, point, value);
    let read = run.reads_before(point).iter().find(|read| read.text.contains(value));
    if holds.is_empty() {
        // No variable of this replica held the put. The finding must name a variable where the put belongs: the log,
        // the store, or a variable that holds it in another replica. If there is no such variable, the program may keep
        // puts where the recording cannot see them, so say nothing.
        let mut others = run.ids().flat_map(|other| {
            let holds = puts.of(other).kept(run, run.after(other, point.time), value);
            holds.into_iter().filter(|hold| hold.lost.is_none()).map(move |hold| run.name(other, hold.variable))
        });
        let name = puts.log.or(puts.store).or_else(|| others.next())?;
        let never = format!("until that answer, {id} never stored put #{number} in `{name}`");
        if puts.never_had(run, point, name, put) {
            match read {
                Some(read) => {
                    let start = format!("{never}, though its value came: {}", reading(run, id, read, true));
                    add_reaction(run, id, read, (&start, true), notes);
                }
                None => notes.add(point, format!("{never}, and read no message that shows its value")),
            }
            notes.settled.push(Claim::MayLackPut);
        }
        return None;
    }
    let store = puts.store.filter(|store| puts.never_had(run, point, store, put));
    if [puts.log, puts.store].into_iter().flatten().any(|name| puts.has(run, point, name, put)) {
        notes.settled.extend([Claim::LacksPut, Claim::MayLackPut]);
    }
    let lacking = store.map_or_else(String::new, |name| format!("; `{name}` did not get it"));
    let lost = holds.iter().filter_map(|hold| {
        hold.lost
            .filter(|at| *at < point.changes && [puts.log, puts.store].contains(&Some(run.name(id, hold.variable))))
    });
    let stored =
        holds.iter().filter(|hold| is_early && puts.store == Some(run.name(id, hold.variable))).map(|hold| hold.gained);
    // The change to show in an excerpt: the one that removed the put from the log or the store, or else the one that
    // wrote an early put to the store.
    let decisive_change = lost.chain(stored).next().map(|at| run.before_change(id, at));
    let locations = describe_holds(run, point, &holds).join("; ");
    notes.add(
        decisive_change.unwrap_or(point),
        format!("{} in {id} before that answer: {locations}{lacking}", run.put_name(put)),
    );
    if let Some(decisive_change) = decisive_change {
        let change = run.change(id, decisive_change.changes);
        let read = run
            .triggering_read(decisive_change)
            .map_or_else(String::new, |read| format!(", after it read {}", arrival(run, read)));
        let (name, at) = (run.name(id, change.variable), run.code.at(change.stack));
        notes.add_explained(
            run,
            decisive_change,
            format!("{id} changed `{name}` then{at}{read}"),
            run.change_stack(decisive_change),
        );
    }
    Some(())
}

/// Reports a replica that became leader without `put`, or that answered the get as leader while another leader had
/// acknowledged the put.
fn report_leaders(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    point: Point,
    put: &Request,
    notes: &mut Notes,
) -> Option<()> {
    let Watched { puts, roles, .. } = watched;
    let (by, ok) = run.ok_of(put).filter(|ok| ok.1.time <= point.time)?;
    let acknowledged = run.before_send(by, ok);
    let has = |point: Point| match puts.log {
        Some(log) => puts.has(run, point, log, put),
        None => puts
            .of(point.id)
            .kept(run, point, put.value.as_deref().unwrap_or_default())
            .iter()
            .any(|hold| hold.lasts_at(point)),
    };
    let mut later = roles.reigns.iter().filter(|reign| (acknowledged.time..=point.time).contains(&reign.start.time));
    // After a compaction, a put may be in the store and no longer in the log, so check both.
    let is_stored = |point: Point| puts.store.is_some_and(|store| puts.has(run, point, store, put));
    if let Some(reign) = later.find(|reign| !has(reign.start) && !is_stored(reign.start)) {
        let log = puts.log.filter(|name| run.was_recorded(reign.start, name));
        let lacks = log.map_or_else(String::new, |log| format!(". Its `{log}` lacked put #{}", put.number));
        report_election(run, watched, reign, &lacks, has, notes);
        return Some(());
    }
    let (own, other) = (roles.reign_at(point)?, roles.reign_at(acknowledged)?);
    if by == point.id || own.start.time > acknowledged.time {
        notes.add_violation(run, checks::votes(run, roles, own).filter(|_| by != point.id));
        return None;
    }
    let (id, newer) = (point.id, if own.start.time > other.start.time { own } else { other });
    let term = |point: Point| run.value(point, run.variable(point.id, roles.term?)?);
    if term(point) == term(acknowledged) || checks::votes(run, roles, newer).is_some() {
        report_election(run, watched, newer, "", |_| true, notes);
    }
    let text = format!("{id} answered that get, and {by} had acknowledged put #{}", put.number);
    notes.add(point, text);
    notes.add_values(run, point, &roles.variables(run, id));
    notes.add_values(run, acknowledged, &roles.variables(run, by));
    let mut heard = run.reads_before(point).iter().rev().take_while(|read| read.time >= other.start.time);
    match heard.find(|read| run.sender(read) == Some(by)) {
        Some(read) => add_handling(run, id, read, false, notes),
        None => {
            let since = seconds(other.start.time);
            notes.add(point, format!("from {since} to that answer, {id} read no message of {by}"));
        }
    }
    Some(())
}

/// Reports how a replica became leader, with the text `more` appended. Also reports how one of its voters handled the
/// request for a vote. `had` returns whether a voter had the put at a given point; such a voter is preferred.
fn report_election(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    reign: &Reign,
    more: &str,
    had: impl Fn(Point) -> bool,
    notes: &mut Notes,
) -> Option<()> {
    if let Some(mut violation) = checks::votes(run, &watched.roles, reign) {
        violation.text += more;
        notes.add_violation(run, Some(violation));
        return None;
    }
    let id = reign.start.id;
    let known = notes.found.len();
    notes.add_explained(
        run,
        reign.start,
        format!("{}{more}", checks::describe_becoming_leader(run, reign)),
        run.change_stack(reign.start),
    );
    let began: Duration = run.change(id, watched.roles.election_start(run, reign)?).time;
    let reads = run.reads_before(reign.start).iter().rev().take_while(|read| read.time >= began);
    let replies = reads.filter_map(|read| run.send_of(read)).map(|(voter, sent)| run.before_send(voter, sent));
    let replies: Vec<Point> =
        replies.filter(|reply| run.triggering_read(*reply).is_some_and(|read| run.sender(read) == Some(id))).collect();
    let reply = *replies.iter().find(|reply| had(**reply)).or(replies.first())?;
    let holder = watched.puts.log.filter(|_| !more.is_empty() && had(reply));
    let holder = holder.map_or_else(String::new, |log| format!("{} had its value in `{log}`, and ", reply.id));
    let read = run.triggering_read(reply)?;
    // If a voter had the put and did not refuse, the bug is in that voter. So drop the leader's excerpt in favour of
    // the voter's.
    let vote = run.replica(reply.id).sends.iter().find(|sent| sent.order == reply.order)?;
    if let Some((_, lead)) = notes.found.get_mut(known).filter(|_| !holder.is_empty() && !refuses(&vote.text)) {
        lead.excerpt = None;
    }
    add_reaction(run, reply.id, read, (&format!("{holder}{}", reading(run, reply.id, read, true)), true), notes);
    Some(())
}
