//! Explains a get that returned a wrong value: it missed an acknowledged put, or returned a put too early.
//!
//! The analysis identifies that put, and follows its value through the variables of the replica that answered the get.
//! It reports those of these findings that apply:
//!
//! - The put was acknowledged or applied before a majority had logged it, or the logs diverged.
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

use super::puts::whereabouts;
use super::roles::Reign;
use super::stalls::Stall;
use super::steps::{add_handling, add_reaction, arrival, reading};
use super::view::{Header, Point, View};
use super::{Notes, Watched, checks, exceptions, excerpts};
use crate::record::exchange::Request;
use crate::record::sight::Value;
use crate::record::syntax::Role;
use crate::verdict::causes::{Claim, Diagnosis, refuses, seconds};

pub(super) fn explain(view: &View<'_>, watched: &Watched<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let requests = view.requests();
    let get = cause
        .evidence
        .iter()
        .rev()
        .find_map(|item| requests.get(item.request? as usize).filter(|request| request.value.is_none()))?;
    let (id, sent) = view.ok_of(get)?;
    let (point, returned) = (view.before_send(id, sent), Header::of(&sent.text).value.unwrap_or_default());
    let is_done = |put: &Request, time| put.ok.is_some_and(|(ok, _)| ok <= time);
    let to_key = requests
        .iter()
        .filter(|request| request.key == get.key && request.value.is_some() && request.time <= sent.time);
    let source = to_key.clone().filter(|put| put.value.as_deref() == Some(&returned));
    let early =
        source.clone().next().filter(|_| !source.clone().any(|put| is_done(put, get.ok.map_or(sent.time, |ok| ok.0))));
    let evidenced =
        cause.evidence.iter().filter(|item| !item.is_guess).filter_map(|item| requests.get(item.request? as usize));
    let put = evidenced
        .clone()
        .find(|request| request.value.is_some())
        .or(early)
        .or_else(|| to_key.filter(|put| is_done(put, sent.time)).max_by_key(|put| put.ok))?;
    let is_early = put.value.as_deref() == Some(&returned);

    let Watched { puts, roles, differences } = watched;
    let mut answer = format!("{id} sent that answer{}", view.code.sent_at(sent));
    if !view.is_watched(point.time) {
        notes.add_tested(view, point, answer, view.code.makers(sent));
        return Some(());
    }
    if roles.reign_at(point).is_some() {
        notes.settled.push(Claim::FollowerAnswersGets);
    }
    let value = put.value.as_deref();
    let difference =
        differences.iter().filter(|difference| difference.broken.point.time <= point.time).find(|difference| {
            difference.values.contains(&value) || difference.broken.point.id == id && difference.until >= put.time
        });
    // If a follower answered the get, an early commit is not the cause: a follower's store lags even if the leader
    // waits for a majority.
    let is_from_follower = roles.reign_at(point).is_none()
        && cause.guesses.iter().any(|guess| guess.claims.contains(&Claim::FollowerAnswersGets));
    notes.add_broken(
        view,
        checks::commit(view, puts, put).filter(|broken| !is_from_follower && broken.point.time <= point.time),
    );
    if let Some(difference) = difference {
        notes.add_broken(view, Some(difference.broken.clone()));
    } else {
        conflict(view, watched, point, put, notes);
    }
    let caught = exceptions::caught(view, put.time);
    let suspect = caught.iter().find(|exception| exception.concerns(view, watched, put, id));
    if let Some(suspect) = suspect {
        suspect.show(view, notes);
    }
    // Choose the order of two findings. Normally the put's path through the variables comes first. But if the replica
    // had not received the put when it became leader, its election is more important.
    let before = view.reads_before(
        roles.reign_at(point).filter(|reign| reign.start.time < put.time).map_or(point, |reign| reign.start),
    );
    let has_received_put = is_early || before.iter().any(|read| value.is_some_and(|value| read.text.contains(value)));
    if has_received_put {
        trail(view, watched, point, put, is_early, notes);
    }
    if !is_early {
        leaders(view, watched, point, put, notes);
    }
    if !has_received_put {
        trail(view, watched, point, put, is_early, notes);
    }
    let mut holds = puts.of(id).kept(view, point, &returned);
    holds.retain(|hold| !is_early && hold.lasts_at(point) && puts.log != Some(view.name(id, hold.variable)));
    if let Some(location) = whereabouts(view, point, &holds).pop() {
        answer += &format!(". As for the value in it, {location}");
    }
    let role = roles.role.filter(|_| roles.reign_at(point).is_none()).and_then(|role| view.variable(id, role.0));
    notes.extra_findings += 1;
    let stall = Stall { id: Some(id), since: put.time };
    notes.add_shown(point, answer, excerpts::answered(view, point, view.code.makers(sent), stall));
    notes.values(view, point, role.as_slice());
    notes.values(view, point, &unapplied(view, watched, point, put).unwrap_or_default());
    if let (None, Some(other)) = (suspect, caught.first()) {
        other.mention(view, notes);
    }
    Some(())
}

/// If `put` is in the log but was never applied to the store, returns the variables that may show why: the log, and
/// those in the conditions around the writes to the store.
fn unapplied(view: &View<'_>, Watched { puts, .. }: &Watched<'_>, point: Point, put: &Request) -> Option<Vec<usize>> {
    let log = puts.log.filter(|name| puts.has(view, point, name, put))?;
    let store = puts.store.filter(|name| puts.never_had(view, point, name, put))?;
    let paths = view
        .code
        .writers(store)
        .flat_map(|writer| view.code.guards(writer))
        .flat_map(|guard| guard.0.names(Role::Read));
    let variables: std::collections::BTreeSet<_> =
        paths.chain([log]).filter_map(|path| view.variable(point.id, path)).collect();
    Some(Vec::from_iter(variables))
}

/// Reports that another replica acknowledged `put` while the replica that answered the get had a different entry at the
/// same log index.
fn conflict(view: &View<'_>, watched: &Watched<'_>, point: Point, put: &Request, notes: &mut Notes) -> Option<()> {
    let (name, (by, ok)) =
        (watched.puts.log?, view.ok_of(put).filter(|ok| ok.0 != point.id && ok.1.time <= point.time)?);
    let then = view.before_send(by, ok);
    let slots = |point: Point| match view.value(point, view.variable(point.id, name)?)? {
        Value::List(_, items) => Some(items.iter().map(|entry| watched.puts.in_entry(entry)).collect::<Vec<_>>()),
        _ => None,
    };
    let (own, other) = (slots(then)?, slots(view.after(point.id, then.time))?);
    let index = own.iter().position(|slot| *slot == put.value.as_deref())?;
    let instead = other.get(index).copied().filter(|_| !other.contains(&own[index]))?;
    let last = view.before_change(by, *view.history_before(then, view.variable(by, name)?).last()?);
    let text = format!(
        "at {}, the logs differed: at index {index} of `{name}`, {by} had {}, and {} had {}. {by} had last changed it{}{}",
        seconds(then.time),
        view.put_name(put),
        point.id,
        checks::entry(view, Some(instead)),
        view.code.at(view.change(by, last.changes).stack),
        view.trigger(last).map_or_else(String::new, |read| format!(", after it read {}", arrival(view, read))),
    );
    notes.add_tested(view, last, text, view.changers(last));
    Some(())
}

/// Reports which variables of the answering replica gained and lost `put`, or that it never stored the put.
fn trail(
    view: &View<'_>,
    watched: &Watched<'_>,
    point: Point,
    put: &Request,
    is_early: bool,
    notes: &mut Notes,
) -> Option<()> {
    let (puts, id, value, number) = (&watched.puts, point.id, put.value.as_deref()?, put.number);
    let holds = puts.of(id).since_arrival(view, point, value);
    let read = view.reads_before(point).iter().find(|read| read.text.contains(value));
    if holds.is_empty() {
        // No variable of this replica held the put. The finding must name a variable where the put belongs: the log,
        // the store, or a variable that holds it in another replica. If there is no such variable, the program may keep
        // puts where the recording cannot see them, so say nothing.
        let mut others = view.ids().flat_map(|other| {
            let holds = puts.of(other).kept(view, view.after(other, point.time), value);
            holds.into_iter().filter(|hold| hold.lost.is_none()).map(move |hold| view.name(other, hold.variable))
        });
        let name = puts.log.or(puts.store).or_else(|| others.next())?;
        let never = format!("until that answer, {id} never stored put #{number} in `{name}`");
        if puts.never_had(view, point, name, put) {
            match read {
                Some(read) => {
                    let start = format!("{never}, though its value came: {}", reading(view, id, read, true));
                    add_reaction(view, id, read, (&start, true), notes);
                }
                None => notes.add(point, format!("{never}, and read no message that shows its value")),
            }
            notes.settled.push(Claim::MayLackPut);
        }
        return None;
    }
    let store = puts.store.filter(|store| puts.never_had(view, point, store, put));
    if [puts.log, puts.store].into_iter().flatten().any(|name| puts.has(view, point, name, put)) {
        notes.settled.extend([Claim::LacksPut, Claim::MayLackPut]);
    }
    let lacking = store.map_or_else(String::new, |name| format!("; `{name}` did not get it"));
    let lost = holds.iter().filter_map(|hold| {
        hold.lost
            .filter(|at| *at < point.changes && [puts.log, puts.store].contains(&Some(view.name(id, hold.variable))))
    });
    let stored = holds
        .iter()
        .filter(|hold| is_early && puts.store == Some(view.name(id, hold.variable)))
        .map(|hold| hold.gained);
    let turn = lost.chain(stored).next().map(|at| view.before_change(id, at));
    let locations = whereabouts(view, point, &holds).join("; ");
    notes
        .add(turn.unwrap_or(point), format!("{} in {id} before that answer: {locations}{lacking}", view.put_name(put)));
    if let Some(turn) = turn {
        let change = view.change(id, turn.changes);
        let read =
            view.trigger(turn).map_or_else(String::new, |read| format!(", after it read {}", arrival(view, read)));
        let (name, at) = (view.name(id, change.variable), view.code.at(change.stack));
        notes.add_tested(view, turn, format!("{id} changed `{name}` then{at}{read}"), view.changers(turn));
    }
    Some(())
}

/// Reports a replica that became leader without `put`, or that answered the get as leader while another leader had
/// acknowledged the put.
fn leaders(view: &View<'_>, watched: &Watched<'_>, point: Point, put: &Request, notes: &mut Notes) -> Option<()> {
    let Watched { puts, roles, .. } = watched;
    let (by, ok) = view.ok_of(put).filter(|ok| ok.1.time <= point.time)?;
    let acknowledged = view.before_send(by, ok);
    let has = |point: Point| match puts.log {
        Some(log) => puts.has(view, point, log, put),
        None => puts
            .of(point.id)
            .kept(view, point, put.value.as_deref().unwrap_or_default())
            .iter()
            .any(|hold| hold.lasts_at(point)),
    };
    let mut later = roles.reigns.iter().filter(|reign| (acknowledged.time..=point.time).contains(&reign.start.time));
    // After a compaction, a put may be in the store and no longer in the log, so check both.
    let is_stored = |point: Point| puts.store.is_some_and(|store| puts.has(view, point, store, put));
    if let Some(reign) = later.find(|reign| !has(reign.start) && !is_stored(reign.start)) {
        let log = puts.log.filter(|name| view.knows(reign.start, name));
        let lacks = log.map_or_else(String::new, |log| format!(". Its `{log}` lacked put #{}", put.number));
        election(view, watched, reign, &lacks, has, notes);
        return Some(());
    }
    let (own, other) = (roles.reign_at(point)?, roles.reign_at(acknowledged)?);
    if by == point.id || own.start.time > acknowledged.time {
        notes.add_broken(view, checks::votes(view, roles, own).filter(|_| by != point.id));
        return None;
    }
    let (id, newer) = (point.id, if own.start.time > other.start.time { own } else { other });
    let term = |point: Point| view.value(point, view.variable(point.id, roles.term?)?);
    if term(point) == term(acknowledged) || checks::votes(view, roles, newer).is_some() {
        election(view, watched, newer, "", |_| true, notes);
    }
    let text = format!("{id} answered that get, and {by} had acknowledged put #{}", put.number);
    notes.add(point, text);
    notes.values(view, point, &roles.variables(view, id));
    notes.values(view, acknowledged, &roles.variables(view, by));
    let mut heard = view.reads_before(point).iter().rev().take_while(|read| read.time >= other.start.time);
    match heard.find(|read| view.sender(read) == Some(by)) {
        Some(read) => add_handling(view, id, read, false, notes),
        None => {
            let since = seconds(other.start.time);
            notes.add(point, format!("from {since} to that answer, {id} read no message of {by}"));
        }
    }
    Some(())
}

/// Reports how a replica became leader, with the text `more` appended. Also reports how one of its voters handled the
/// request for a vote. `had` returns whether a voter had the put at a given point; such a voter is preferred.
fn election(
    view: &View<'_>,
    watched: &Watched<'_>,
    reign: &Reign,
    more: &str,
    had: impl Fn(Point) -> bool,
    notes: &mut Notes,
) -> Option<()> {
    if let Some(mut broken) = checks::votes(view, &watched.roles, reign) {
        broken.text += more;
        notes.add_broken(view, Some(broken));
        return None;
    }
    let id = reign.start.id;
    let known = notes.found.len();
    notes.add_tested(view, reign.start, format!("{}{more}", checks::lead(view, reign)), view.changers(reign.start));
    let began: Duration = view.change(id, watched.roles.election(view, reign)?).time;
    let reads = view.reads_before(reign.start).iter().rev().take_while(|read| read.time >= began);
    let replies = reads.filter_map(|read| view.send_of(read)).map(|(voter, sent)| view.before_send(voter, sent));
    let replies: Vec<Point> =
        replies.filter(|reply| view.trigger(*reply).is_some_and(|read| view.sender(read) == Some(id))).collect();
    let reply = *replies.iter().find(|reply| had(**reply)).or(replies.first())?;
    let holder = watched.puts.log.filter(|_| !more.is_empty() && had(reply));
    let holder = holder.map_or_else(String::new, |log| format!("{} had its value in `{log}`, and ", reply.id));
    let read = view.trigger(reply)?;
    // If a voter had the put and did not refuse, the bug is in that voter. So drop the leader's excerpt in favour of
    // the voter's.
    let vote = view.replica(reply.id).sends.iter().find(|sent| sent.order == reply.order)?;
    if let Some((_, lead)) = notes.found.get_mut(known).filter(|_| !holder.is_empty() && !refuses(&vote.text)) {
        lead.excerpt = None;
    }
    add_reaction(view, reply.id, read, (&format!("{holder}{}", reading(view, reply.id, read, true)), true), notes);
    Some(())
}
