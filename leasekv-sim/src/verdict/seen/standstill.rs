//! Tells what the replicas did while requests were not answered, or nobody led.

use std::collections::HashSet;
use std::time::Duration;

use super::puts::{Holdings, whereabouts};
use super::roles::number;
use super::stalls::{Stall, is_role_or_type};
use super::steps::{add_handling, add_reaction, changed, kind, last_test, reading, step, tested};
use super::view::{Header, Point, STEP, View, list};
use super::{Notes, Watched, checks, exceptions, excerpts, places, silence};
use crate::protocol::message::Op;
use crate::record::exchange::Request;
use crate::record::journal::Fate;
use crate::record::observed::Unanswered;
use crate::record::sight::{Edit, Place, Read, Sent};
use crate::record::syntax::{Kind, Role, Statement};
use crate::verdict::causes::{CauseKind, Claim, Diagnosis, seconds};
use leasekv::id::Id;

/// What happened this long before a failure may explain it.
const NEAR: Duration = Duration::from_secs(1);
/// Elections do not end if there are this many.
const MANY_ELECTIONS: usize = 5;
/// A message and its reply are looked for among this many reads.
const MAX_READS_BACK: usize = 500;
/// The callers of a statement are followed this many calls back.
const MAX_CALLS: usize = 3;

pub(super) fn explain(view: &View<'_>, watched: &Watched<'_>, cause: &Diagnosis, notes: &mut Notes) {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    let caught = exceptions::caught(view, since.saturating_sub(NEAR));
    let suspect = caught.iter().find(|it| !it.is_routine(view, watched, since + NEAR));
    if let Some(suspect) = suspect {
        suspect.show(view, notes);
    }
    explain_since(view, watched, cause, since, notes);
    if let (None, Some(other)) = (suspect, caught.first()) {
        other.mention(view, notes);
    }
}

fn explain_since(view: &View<'_>, watched: &Watched<'_>, cause: &Diagnosis, since: Duration, notes: &mut Notes) {
    let roles = &watched.roles;
    let suspect = places::subject(view, cause).map(|it| it.0).filter(|_| cause.kind == CauseKind::Unanswered);
    let is_silent = silence::explain(view, roles, suspect, notes).is_some();
    let wants_trip = !(is_silent && suspect.is_some()) && cause.kind != CauseKind::MessageStorm;
    let Some(until) = view.watched_until.filter(|it| *it > since) else {
        if wants_trip {
            round_trip(view, None, &[], (since, view.known_until), notes);
        }
        return;
    };
    // Neither elections nor replication explain a request that is dropped.
    if let Some(attempt) = ignored(view, watched, since) {
        return explain_ignored(view, watched, attempt, notes);
    }
    let request =
        cause.evidence.iter().filter(|it| !it.is_guess).find_map(|it| view.requests().get(it.request? as usize));
    // The leader that lasted longest in that time.
    let lasted = |it: &&super::roles::Reign| it.until.min(until).saturating_sub(it.start.time.max(since));
    let reign = roles.reigns.iter().max_by_key(lasted).filter(|it| 4 * lasted(it) > until - since || lasted(it) > NEAR);
    let rises = rises(view, watched, since.saturating_sub(NEAR));
    let reigns = roles.reigns.iter().filter(|it| it.start.time + NEAR >= since).count();
    let is_restless = rises.len() >= MANY_ELECTIONS && reigns >= MANY_ELECTIONS;
    if is_restless {
        elections(view, watched, &rises, notes);
    }
    notes.broke(
        view,
        reign
            .and_then(|it| checks::votes(view, roles, it))
            .filter(|_| roles.reigns.iter().filter(|it| !lasted(it).is_zero() && it.until >= until).count() > 1),
    );
    let leader = reign.map(|it| it.start.id);
    // Without a leader, logs that differ are not what holds up the requests.
    let mut lasting = watched.differences.iter().filter(|it| it.until > until);
    let difference = lasting.find(|it| [Some(it.sender), Some(it.broken.point.id)].contains(&leader));
    notes.broke(view, difference.map(|it| it.broken.clone()));

    let stuck = waiting(view, request, leader, suspect, since);
    let is_kept = stuck.and_then(|(id, request, read)| follow(view, watched, (id, request, read), notes)) == Some(true);
    let lacks_answer = answers_only_gets(view);
    // Missing code has no line.
    if lacks_answer && leader.is_some() {
        return;
    }
    let alike = view.requests().iter().filter(|it| stuck.is_none_or(|stuck| stuck.1.op == it.op));
    let last_ok = alike.filter(|it| it.ok.is_some()).max_by_key(|it| it.ok).and_then(|it| view.ok_of(it));
    // If such requests are still answered, nothing has stalled.
    let last_answer = if is_kept { last_ok.map(|it| it.1.time) } else { view.report.observed.last_put };
    let has_stalled = last_answer.is_none_or(|it| it <= since + NEAR);
    if has_stalled && !is_restless {
        let last_lead = roles.reigns.iter().rfind(|it| it.start.time < since).map(|it| view.changers(it.start));
        // What never worked is followed from the start.
        let since = last_answer.map(|it| it.max(since)).or(last_lead.map(|_| since)).unwrap_or_default();
        let needs_leader = leader.is_none() && (roles.role.is_some() || !is_kept);
        let stall = Stall { id: leader, since };
        let leads = needs_leader.then(|| goal(view, stall, last_lead, &["leader", "l", "leading"]));
        let answers = view
            .requests()
            .first()
            .filter(|_| !lacks_answer)
            .map(|_| goal(view, stall, last_ok.map(|it| view.code.makers(it.1)), &["ok"]));
        leads.iter().chain(&answers).find_map(|it| stalled(view, it, stall, notes));
    }
    if let Some((id, _, read)) = stuck.filter(|_| is_kept && notes.found.iter().all(|it| it.1.excerpt.is_none())) {
        add_handling(view, id, read, false, notes);
    }
    if has_stalled && wants_trip {
        let lacks = |id: &Id| {
            let put = stuck.map(|it| it.1).filter(|it| it.value.is_some()).zip(watched.puts.log);
            put.is_some_and(|(put, log)| !watched.puts.has(view, view.after(*id, until), log, put))
        };
        round_trip(view, leader, &view.ids().filter(lacks).collect::<Vec<_>>(), (since, until), notes);
    }
    if !is_restless && reign.is_none() && rises.len() >= MANY_ELECTIONS {
        elections(view, watched, &rises, notes);
    }
}

/// Tells where a request was dropped, and why.
fn explain_ignored(
    view: &View<'_>,
    watched: &Watched<'_>,
    (id, request, read): (Id, &Request, &Read),
    notes: &mut Notes,
) {
    let (time, op) = (seconds(read.time), request.op.name());
    // A change may keep the request in a form that cannot be seen, such as a closure.
    let what = match changed(view, view.after_read(id, read), step(view, id, read).1, &[]) {
        Some(_) => "never answered that message",
        None => "ignored it: it neither kept nor answered that message",
    };
    let text = format!("at {time}, {id} read {op} #{}, and {what}", request.number);
    match step(view, id, read) {
        ([], _) => add_reaction(view, id, read, (&text, true), notes),
        // What it sent next lacks the request, so show the branch that took it.
        (_, end) => {
            let branch = view.probes_before(end).take_while(|probe| probe.order > read.order).find(|probe| {
                let test = view.place_of(probe).and_then(|place| view.code.statement(place));
                test.zip(probe.expressions.first())
                    .is_some_and(|(test, part)| part.outcome == Some(true) && test.part(Role::Word, op).is_some())
            });
            notes.add_shown(
                view.after_read(id, read),
                text,
                branch.and_then(|probe| excerpts::probed(view, id, probe)),
            );
        }
    }
    notes.values(view, view.after_read(id, read), &watched.roles.variables(view, id));
    notes.settled.extend([Claim::NeedlessElections, Claim::ImpatientCandidates]);
    notes.settled.extend(watched.roles.reign_at(view.after_read(id, read)).map(|_| Claim::FollowerIgnoresClients));
    let stall = Stall { id: Some(id), since: Duration::ZERO };
    let blockers = stall.blockers(view, &goal(view, stall, None, &["ok"]));
    let drops = |test: &Statement| test.kind == Kind::Function || view.code.dispatches(test, test.span());
    // The test that drops the request may wait for a variable that never changes, such as the commit index.
    let guard = last_test(view, view.after_read(id, read), step(view, id, read).1);
    let guard = guard.and_then(|(_, place)| view.code.statement(place)).filter(|test| !drops(test));
    let tested = guard.iter().flat_map(|test| test.names(Role::Read)).filter(|name| !is_role_or_type(name));
    let awaited: Vec<_> = tested.flat_map(|name| view.code.writers(name)).collect();
    let skipped: Vec<_> = (blockers.iter())
        .filter(|blocker| drops(blocker.test) || awaited.iter().any(|writer| writer.is(blocker.skipped)))
        .map(|blocker| blocker.skipped)
        .collect();
    stalled(view, &skipped, stall, notes);
}

/// The statement that last reached a goal and no longer runs, or else those that name it by one of `words`.
fn goal<'a>(view: &View<'a>, stall: Stall, last: Option<&[Place]>, words: &[&str]) -> Vec<&'a Statement> {
    let names_it = |word: &str| words.iter().any(|it| has_part(word, it));
    let statements = |places: &[Place]| {
        places.iter().filter_map(|it| view.code.statement(it)).find(|it| !stall.runs(view, it)).into_iter().collect()
    };
    last.map_or_else(|| view.code.producers(names_it), statements)
}

/// Whether the program has an `ok` only for gets. Clients make no get until a put is acknowledged, so that code never ran.
fn answers_only_gets(view: &View<'_>) -> bool {
    let answers = view.code.producers(|word| has_part(word, "ok"));
    view.requests().iter().all(|it| it.op == Op::Put)
        && !answers.is_empty()
        && answers.iter().all(|it| serves_gets(view, it, 0))
}

fn has_part(name: &str, part: &str) -> bool {
    name.split('_').any(|it| it.eq_ignore_ascii_case(part))
}

/// Whether only a get leads to a statement, judging by the name of its function, its conditions, or its callers.
fn serves_gets(view: &View<'_>, statement: &Statement, depth: usize) -> bool {
    let is_guarded = view.code.guards(statement).enumerate().any(|(at, (test, outcome))| {
        let [get, put] = ["get", "put"].map(|op| test.names(Role::Word).any(|word| has_part(word, op)));
        let matches = outcome != view.code.line(test.source, test.line).contains("!=");
        // Further branches behind the test for puts may be for messages of replicas.
        get != put && if matches { get } else { put && at == 0 }
    });
    let mut callers = view.code.callers(&statement.function).peekable();
    // A function such as `get_response` may build every answer, so only its callers tell.
    let is_getter = statement.function.trim_start_matches('_').starts_with("get_") && callers.peek().is_some();
    is_guarded
        || !is_getter && has_part(&statement.function, "get") && !has_part(&statement.function, "put")
        || depth < MAX_CALLS && callers.peek().is_some() && callers.all(|it| serves_gets(view, it, depth + 1))
}

/// Tells what keeps the `wanted` statements from running.
fn stalled<'a>(view: &View<'a>, wanted: &[&'a Statement], stall: Stall, notes: &mut Notes) -> Option<()> {
    let (it, excerpt) = excerpts::stalled(view, wanted, stall)?;
    let mut text = format!("{} {}", view.code.place(&it.skipped.place()), stall.remark(view, &it));
    if it.probe.is_some() {
        let test = tested(view, &it.test.place(), it.probe);
        text += &format!(", though {} {test} at {}", it.point.id, seconds(it.point.time));
    }
    notes.add_captioned(it.point, text, Some(excerpt));
    Some(())
}

/// The attempts that reached a replica while it was watched, and that it had time to answer.
fn unanswered<'a>(view: &View<'a>, since: Duration) -> impl DoubleEndedIterator<Item = &'a Unanswered> + Clone {
    let open = view.report.observed.unanswered.iter().filter(move |it| it.fate == Fate::UnderWay && it.time >= since);
    let open = open.filter(|it| it.time + NEAR / 2 < view.report.duration);
    open.filter(|it| view.is_watched(it.time + STEP) && it.to.is_some_and(|id| view.is_replica(id)))
}

/// The last unanswered request that a leader read, if it left no trace and none of its kind ever got `ok`. If leaders
/// came and went and nobody answered anything, any replica's read will do.
fn ignored<'a>(view: &View<'a>, watched: &Watched<'_>, since: Duration) -> Option<(Id, &'a Request, &'a Read)> {
    let leads = |id: Id, time: Duration| watched.roles.reign_at(view.after(id, time)).is_some();
    let are_mute = watched.roles.reigns.len() >= MANY_ELECTIONS
        && view.report.observed.replicas.iter().all(|replica| replica.answers == 0);
    let mut open = unanswered(view, since);
    let at_leader = open.clone().rfind(|attempt| attempt.to.is_some_and(|id| leads(id, attempt.time)));
    let attempt = at_leader.or(open.next_back())?;
    let (id, mid, request) = (attempt.to?, attempt.mid.as_str(), view.requests().get(attempt.request as usize)?);
    let (replica, end) = (view.replica(id), view.after(id, view.watched_until?));
    let read = replica.reads.iter().find(|read| read.text.contains(mid) && view.is_watched(read.time + STEP))?;
    let has_trace = |text: &str| {
        replica.sends.iter().any(|sent| sent.text.contains(text))
            || !Holdings::new(view, id, &HashSet::from([text])).kept(view, end, text).is_empty()
    };
    let is_served = view.requests().iter().any(|other| other.op == request.op && other.ok.is_some());
    (!is_served
        && (are_mute || leads(id, read.time))
        && !has_trace(mid)
        && !request.value.as_deref().is_some_and(has_trace))
    .then_some((id, request, read))
}

/// Finds a request that was never answered, and its read. It prefers one that waits for `suspect` or `leader`.
fn waiting<'a>(
    view: &View<'a>,
    named: Option<&'a Request>,
    leader: Option<Id>,
    suspect: Option<Id>,
    since: Duration,
) -> Option<(Id, &'a Request, &'a Read)> {
    let open = unanswered(view, since);
    let at = |id: Option<Id>| open.clone().filter(move |it| it.to == id);
    let attempt = match suspect {
        Some(_) => at(suspect).next(),
        None => at(leader)
            .find(|it| named.is_none_or(|named| named.op == it.op))
            .or(open.clone().find(|_| leader.is_some())),
    }?;
    let id = attempt.to?;
    let read_of = |mid: &str| view.replica(id).reads.iter().find(|it| it.text.contains(mid));
    // Which lines ran is known only of the last such request.
    let is_kept = {
        let (mid, end) = (attempt.mid.as_str(), view.after(id, view.watched_until?));
        !Holdings::new(view, id, &HashSet::from([mid])).kept(view, end, mid).is_empty()
    };
    let attempt = if is_kept { attempt } else { at(Some(id)).rfind(|it| it.op == attempt.op)? };
    Some((id, view.requests().get(attempt.request as usize)?, read_of(attempt.mid.as_str())?))
}

/// Tells which variables got an unanswered request. Returns whether any did.
fn follow(
    view: &View<'_>,
    watched: &Watched<'_>,
    (id, request, read): (Id, &Request, &Read),
    notes: &mut Notes,
) -> Option<bool> {
    let end = view.after(id, view.watched_until?);
    let mid = Header::of(&read.text).mid;
    let mut holds = Holdings::new(view, id, &HashSet::from([mid.as_str()])).since_arrival(view, end, &mid);
    if let Some(value) = request.value.as_ref().filter(|_| view.is_unique(request)) {
        let mut more = watched.puts.of(id).kept(view, end, value);
        more.retain(|it| {
            holds.iter().all(|known| known.variable != it.variable) && view.change(id, it.gained).time >= read.time
        });
        holds.extend(more);
    }
    let point = view.after_read(id, read);
    let mut what = format!("at {}, {id} read {} #{}", seconds(read.time), request.op.name(), request.number);
    // An answer may have been lost, or sent to the wrong receiver.
    let is_answer = |it: &Sent| ["ok", "fail", "redirect"].contains(&Header::of(&it.text).kind.as_str());
    match view.replica(id).sends.iter().find(|it| it.text.contains(&mid) && is_answer(it)) {
        None => what += ", and never answered that message",
        Some(it) => {
            let to = it.header.as_ref().map_or_else(String::new, |it| format!(" to {}", it.0));
            let text = format!("{what}, and sent {} with its MID{to}{}", kind(&it.text), view.code.sent_at(it));
            notes.add_tested(view, view.before_send(id, it), text, view.code.makers(it));
            notes.settled.extend([Claim::CommitUnanswered, Claim::FollowerIgnoresClients]);
            return Some(false);
        }
    }
    if holds.is_empty() {
        add_reaction(view, id, read, (&what, true), notes);
    } else {
        let logged = watched.puts.log.filter(|_| request.value.is_some()).and_then(|log| {
            let living = view.ids().filter(|it| view.is_up(*it, end.time, end.time));
            let holders = list(living.filter(|it| watched.puts.has(view, view.after(*it, end.time), log, request)));
            (!holders.is_empty()).then(|| format!(". At {}, `{log}` had its value in {holders}", seconds(end.time)))
        });
        let kept = logged.unwrap_or_else(|| format!(": {}", whereabouts(view, end, &holds).join("; ")));
        notes.add(point, what + &kept);
    }
    if watched.roles.reign_at(point).is_some() {
        notes.settled.push(Claim::FollowerIgnoresClients);
    }
    // Its role matters unless it kept both the request and the lead.
    let role = watched.roles.variables(view, id);
    match watched.roles.reign_at(point) {
        None => notes.values(view, point, &role),
        Some(reign) if reign.until < end.time && view.is_up(id, read.time, end.time) => {
            notes.values(view, view.after(id, reign.until), &role);
        }
        Some(_) if holds.is_empty() => notes.values(view, point, &role),
        Some(_) => {}
    }
    Some(!holds.is_empty())
}

/// The changes after `since` that first raised a term to its value.
fn rises(view: &View<'_>, watched: &Watched<'_>, since: Duration) -> Vec<(Point, i64)> {
    let mut changes: Vec<(Point, i64)> = Vec::new();
    for id in view.ids() {
        for &at in watched.roles.term.and_then(|it| view.variable(id, it)).map_or(&[][..], |it| view.history(id, it)) {
            if let Edit::Set(value) = &view.change(id, at).edit {
                changes.extend(number(value).map(|it| (view.before_change(id, at), it)));
            }
        }
    }
    changes.sort_by_key(|it| it.0.time);
    let mut highest = 0;
    changes.retain(|&(point, term)| {
        let is_new = term > highest;
        highest = term.max(highest);
        is_new && point.time >= since && view.is_watched(point.time)
    });
    changes
}

/// Tells of the last of many elections. One against a leader says most, with the last message that came before it.
fn elections(view: &View<'_>, watched: &Watched<'_>, rises: &[(Point, i64)], notes: &mut Notes) -> Option<()> {
    let (name, reigns) = (watched.roles.term?, &watched.roles.reigns);
    let against = rises.iter().rev().find_map(|&(point, _)| {
        Some((
            point,
            reigns.iter().rfind(|it| it.start.time < point.time && point.time <= it.until.saturating_add(STEP))?,
        ))
    });
    let (&(first, low), &(last, high)) = (rises.first()?, rises.last()?);
    let point = against.map_or(last, |it| it.0);
    let stack = view.change(point.id, point.changes).stack;
    let text = format!(
        "from {} to {}, the highest `{name}` rose from {low} to {high}. {} raised it at {}{}",
        seconds(first.time),
        seconds(last.time),
        point.id,
        seconds(point.time),
        view.code.at(stack),
    );
    notes.add_tested(view, point, text, view.changers(point));
    let leader = against?.1.start.id;
    let mut reads = view.reads_before(point).iter().rev().take(MAX_READS_BACK);
    let heard = reads.find(|it| view.sender(it) == Some(leader))?;
    let start = format!("its last message from {leader} before that: {}", reading(view, point.id, heard, true));
    add_reaction(view, point.id, heard, (&start, true), notes);
    Some(())
}

/// Tells of the last message between replicas that got a reply, and of that reply. It prefers a message from `leader`,
/// and one to the replicas that are `behind`.
fn round_trip(
    view: &View<'_>,
    leader: Option<Id>,
    behind: &[Id],
    (since, until): (Duration, Duration),
    notes: &mut Notes,
) -> Option<()> {
    let until = until.saturating_sub(STEP);
    let reads = view.ids().flat_map(|id| {
        let recent = view.reads_before(view.after(id, until)).iter().rev().take(MAX_READS_BACK);
        let mut recent =
            recent.take_while(move |it| it.time >= since).filter_map(move |it| Some((id, it, view.sender(it)?)));
        let last = recent.next();
        last.into_iter().chain(recent.find(|it| behind.contains(&it.2)))
    });
    let trips = reads.map(|(id, read, sender)| {
        let trigger = view.send_of(read).and_then(|(_, sent)| view.trigger(view.before_send(sender, sent)));
        (id, read, sender, trigger.filter(|it| view.sender(it) == Some(id)))
    });
    let (id, read, sender, asked) = trips.max_by_key(|&(id, read, sender, asked)| {
        (asked.is_some(), Some(id) == leader, behind.contains(&sender) || behind.contains(&id), read.time)
    })?;
    let known = notes.found.len();
    if let Some(asked) = asked {
        add_handling(view, sender, asked, true, notes);
    }
    add_handling(view, id, read, asked.is_none(), notes);
    notes.put_back(known);
    Some(())
}
