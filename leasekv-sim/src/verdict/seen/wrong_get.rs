//! Tells where a put went that a get missed, or saw too early.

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
        .find_map(|it| requests.get(it.request? as usize).filter(|it| it.value.is_none()))?;
    let (id, sent) = view.ok_of(get)?;
    let (point, returned) = (view.before_send(id, sent), Header::of(&sent.text).value.unwrap_or_default());
    let is_done = |put: &Request, time| put.ok.is_some_and(|(ok, _)| ok <= time);
    let to_key = requests.iter().filter(|it| it.key == get.key && it.value.is_some() && it.time <= sent.time);
    let source = to_key.clone().filter(|it| it.value.as_deref() == Some(&returned));
    let early =
        source.clone().next().filter(|_| !source.clone().any(|it| is_done(it, get.ok.map_or(sent.time, |it| it.0))));
    let told = cause.evidence.iter().filter(|it| !it.is_guess).filter_map(|it| requests.get(it.request? as usize));
    let put = told
        .clone()
        .find(|it| it.value.is_some())
        .or(early)
        .or_else(|| to_key.filter(|it| is_done(it, sent.time)).max_by_key(|it| it.ok))?;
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
    let difference = differences
        .iter()
        .filter(|it| it.broken.point.time <= point.time)
        .find(|it| it.values.contains(&value) || it.broken.point.id == id && it.until >= put.time);
    // A follower's store lags behind, however long the leader waits.
    let is_from_follower = roles.reign_at(point).is_none()
        && cause.guesses.iter().any(|it| it.claims.contains(&Claim::FollowerAnswersGets));
    notes.broke(view, checks::commit(view, puts, put).filter(|it| !is_from_follower && it.point.time <= point.time));
    if let Some(difference) = difference {
        notes.broke(view, Some(difference.broken.clone()));
    } else {
        conflict(view, watched, point, put, notes);
    }
    let caught = exceptions::caught(view, put.time);
    let suspect = caught.iter().find(|it| it.concerns(view, watched, put, id));
    if let Some(suspect) = suspect {
        suspect.show(view, notes);
    }
    // If the put did not come before the replica led, it matters more why it led.
    let before =
        view.reads_before(roles.reign_at(point).filter(|it| it.start.time < put.time).map_or(point, |it| it.start));
    let has_come = is_early || before.iter().any(|it| value.is_some_and(|value| it.text.contains(value)));
    if has_come {
        trail(view, watched, point, put, is_early, notes);
    }
    if !is_early {
        leaders(view, watched, point, put, notes);
    }
    if !has_come {
        trail(view, watched, point, put, is_early, notes);
    }
    let mut holds = puts.of(id).kept(view, point, &returned);
    holds.retain(|it| !is_early && it.lasts_at(point) && puts.log != Some(view.name(id, it.variable)));
    if let Some(place) = whereabouts(view, point, &holds).pop() {
        answer += &format!(". As for the value in it, {place}");
    }
    let role = roles.role.filter(|_| roles.reign_at(point).is_none()).and_then(|it| view.variable(id, it.0));
    notes.room += 1;
    let stall = Stall { id: Some(id), since: put.time };
    notes.add_shown(point, answer, excerpts::answered(view, point, view.code.makers(sent), stall));
    notes.values(view, point, role.as_slice());
    notes.values(view, point, &unapplied(view, watched, point, put).unwrap_or_default());
    if let (None, Some(other)) = (suspect, caught.first()) {
        other.mention(view, notes);
    }
    Some(())
}

/// If a put is in the log but not in the store: the log, and the variables that decide on writes to the store.
fn unapplied(view: &View<'_>, Watched { puts, .. }: &Watched<'_>, point: Point, put: &Request) -> Option<Vec<usize>> {
    let log = puts.log.filter(|it| puts.has(view, point, it, put))?;
    let store = puts.store.filter(|it| puts.never_had(view, point, it, put))?;
    let paths = view.code.writers(store).flat_map(|it| view.code.guards(it)).flat_map(|it| it.0.names(Role::Read));
    let variables: std::collections::BTreeSet<_> =
        paths.chain([log]).filter_map(|it| view.variable(point.id, it)).collect();
    Some(Vec::from_iter(variables))
}

/// Tells of a replica that acknowledged `put` although the answering one had another entry in its place.
fn conflict(view: &View<'_>, watched: &Watched<'_>, point: Point, put: &Request, notes: &mut Notes) -> Option<()> {
    let (name, (by, ok)) =
        (watched.puts.log?, view.ok_of(put).filter(|it| it.0 != point.id && it.1.time <= point.time)?);
    let then = view.before_send(by, ok);
    let slots = |point: Point| match view.value(point, view.variable(point.id, name)?)? {
        Value::List(_, items) => Some(items.iter().map(|it| watched.puts.in_entry(it)).collect::<Vec<_>>()),
        _ => None,
    };
    let (own, other) = (slots(then)?, slots(view.after(point.id, then.time))?);
    let index = own.iter().position(|it| *it == put.value.as_deref())?;
    let instead = other.get(index).copied().filter(|_| !other.contains(&own[index]))?;
    let last = view.before_change(by, *view.history_before(then, view.variable(by, name)?).last()?);
    let text = format!(
        "at {}, the logs differed: at index {index} of `{name}`, {by} had {}, and {} had {}. {by} had last changed it{}{}",
        seconds(then.time),
        view.put_name(put),
        point.id,
        checks::entry(view, Some(instead)),
        view.code.at(view.change(by, last.changes).stack),
        view.trigger(last).map_or_else(String::new, |it| format!(", after it read {}", arrival(view, it))),
    );
    notes.add_tested(view, last, text, view.changers(last));
    Some(())
}

/// Tells which variables of the answering replica got and lost `put`.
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
    let read = view.reads_before(point).iter().find(|it| it.text.contains(value));
    if holds.is_empty() {
        // Without a variable that has the put elsewhere, it may be kept where it cannot be seen.
        let mut others = view.ids().flat_map(|other| {
            let holds = puts.of(other).kept(view, view.after(other, point.time), value);
            holds.into_iter().filter(|it| it.lost.is_none()).map(move |it| view.name(other, it.variable))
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
    let lacking = store.map_or_else(String::new, |it| format!("; `{it}` did not get it"));
    let lost = holds.iter().filter_map(|it| {
        it.lost.filter(|at| *at < point.changes && [puts.log, puts.store].contains(&Some(view.name(id, it.variable))))
    });
    let stored =
        holds.iter().filter(|it| is_early && puts.store == Some(view.name(id, it.variable))).map(|it| it.gained);
    let turn = lost.chain(stored).next().map(|it| view.before_change(id, it));
    let places = whereabouts(view, point, &holds).join("; ");
    notes.add(turn.unwrap_or(point), format!("{} in {id} before that answer: {places}{lacking}", view.put_name(put)));
    if let Some(turn) = turn {
        let change = view.change(id, turn.changes);
        let read = view.trigger(turn).map_or_else(String::new, |it| format!(", after it read {}", arrival(view, it)));
        let (name, at) = (view.name(id, change.variable), view.code.at(change.stack));
        notes.add_tested(view, turn, format!("{id} changed `{name}` then{at}{read}"), view.changers(turn));
    }
    Some(())
}

/// Tells of a leader that lacked `put`, or that did not know of its successor.
fn leaders(view: &View<'_>, watched: &Watched<'_>, point: Point, put: &Request, notes: &mut Notes) -> Option<()> {
    let Watched { puts, roles, .. } = watched;
    let (by, ok) = view.ok_of(put).filter(|it| it.1.time <= point.time)?;
    let acknowledged = view.before_send(by, ok);
    let has = |point: Point| match puts.log {
        Some(log) => puts.has(view, point, log, put),
        None => puts
            .of(point.id)
            .kept(view, point, put.value.as_deref().unwrap_or_default())
            .iter()
            .any(|it| it.lasts_at(point)),
    };
    let mut later = roles.reigns.iter().filter(|it| (acknowledged.time..=point.time).contains(&it.start.time));
    // A compacted log lacks the puts that are in the store.
    let is_stored = |point: Point| puts.store.is_some_and(|store| puts.has(view, point, store, put));
    if let Some(reign) = later.find(|it| !has(it.start) && !is_stored(it.start)) {
        let log = puts.log.filter(|it| view.knows(reign.start, it));
        let lacks = log.map_or_else(String::new, |log| format!(". Its `{log}` lacked put #{}", put.number));
        election(view, watched, reign, &lacks, has, notes);
        return Some(());
    }
    let (own, other) = (roles.reign_at(point)?, roles.reign_at(acknowledged)?);
    if by == point.id || own.start.time > acknowledged.time {
        notes.broke(view, checks::votes(view, roles, own).filter(|_| by != point.id));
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
    let mut heard = view.reads_before(point).iter().rev().take_while(|it| it.time >= other.start.time);
    match heard.find(|it| view.sender(it) == Some(by)) {
        Some(read) => add_handling(view, id, read, false, notes),
        None => {
            let since = seconds(other.start.time);
            notes.add(point, format!("from {since} to that answer, {id} read no message of {by}"));
        }
    }
    Some(())
}

/// Tells how a reign began, and what a replica did whose message came before it. It prefers one that `had` the put.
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
        notes.broke(view, Some(broken));
        return None;
    }
    let id = reign.start.id;
    let known = notes.found.len();
    notes.add_tested(view, reign.start, format!("{}{more}", checks::lead(view, reign)), view.changers(reign.start));
    let began: Duration = view.change(id, watched.roles.election(view, reign)?).time;
    let reads = view.reads_before(reign.start).iter().rev().take_while(|it| it.time >= began);
    let replies = reads.filter_map(|it| view.send_of(it)).map(|(voter, sent)| view.before_send(voter, sent));
    let replies: Vec<Point> =
        replies.filter(|it| view.trigger(*it).is_some_and(|read| view.sender(read) == Some(id))).collect();
    let reply = *replies.iter().find(|it| had(**it)).or(replies.first())?;
    let holder = watched.puts.log.filter(|_| !more.is_empty() && had(reply));
    let holder = holder.map_or_else(String::new, |log| format!("{} had its value in `{log}`, and ", reply.id));
    let read = view.trigger(reply)?;
    // A voter with the put that did not refuse has made the mistake, so its excerpt tells more.
    let vote = view.replica(reply.id).sends.iter().find(|it| it.order == reply.order)?;
    if let Some((_, lead)) = notes.found.get_mut(known).filter(|_| !holder.is_empty() && !refuses(&vote.text)) {
        lead.excerpt = None;
    }
    add_reaction(view, reply.id, read, (&format!("{holder}{}", reading(view, reply.id, read, true)), true), notes);
    Some(())
}
