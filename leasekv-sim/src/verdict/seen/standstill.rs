//! Explains why requests went unanswered, or why no replica was leader. This is part of the test bench, which runs a
//! user's Raft replica, written in Python, and diagnoses a failed run.
//!
//! The analysis looks for these explanations, in this order, and adds a finding for each one that applies:
//!
//! 1. A replica caught an exception that may have interrupted its work.
//! 2. A replica has stopped sending.
//! 3. A replica read a request, and neither stored nor answered it. This ends the search.
//! 4. Leaders keep changing, a leader lacked votes, or the logs have diverged.
//! 5. A request was read but never answered. The finding shows which variables hold it.
//! 6. The statement that makes a replica leader, or that sends `ok`, no longer runs. The finding shows the condition
//!    that blocks it.
//!
//! If progress has stopped, the last exchange of messages between two replicas is added as background.
//!
//! Terms:
//!
//! - A *cause* is a reason for the failure that the bench has found in the messages alone.
//! - A *finding* is a sentence that is added to a cause, often with an *excerpt*: annotated lines of the replica's
//!   source. *Background* findings only give context.
//! - A cause also has *guesses* about the bug. A guess makes *claims*, such as "a follower ignores clients". A claim is
//!   *settled* if the recording confirms or disproves it. Its guess is dropped in both cases: a disproved guess is
//!   wrong, and a confirmed one would only repeat the finding that confirms it.
//! - A *probe* is a record of the values that a condition or another statement used when it ran.
//! - A *blocker* is what keeps a statement from running: a condition, or an enclosing function that nothing calls.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time.
//! - A *reign* is a period in which a replica was leader, according to the variable that is taken for its role.
//! - An *attempt* is one message of a client's request. A client that retries makes several.

use std::collections::HashSet;
use std::time::Duration;

use super::puts::{Holdings, describe_holds};
use super::recorded_run::{Header, Point, REACTION_TIME, RecordedRun, list_ids};
use super::roles::number;
use super::stalls::{GRACE, Stall, is_role_or_type};
use super::steps::{add_handling, add_reaction, changed, kind, last_test, reading, step, tested};
use super::{Notes, Watched, checks, exceptions, excerpts, locations, silence};
use crate::protocol::message::Op;
use crate::record::exchange::Request;
use crate::record::journal::Fate;
use crate::record::observed::Unanswered;
use crate::record::sight::{Edit, Read, Sent, SourceLocation};
use crate::record::syntax::{Kind, Role, Statement};
use crate::verdict::causes::{CauseKind, Claim, Diagnosis, seconds};
use leasekv::id::Id;

/// Events up to this long before a failure may explain it.
const FAILURE_MARGIN: Duration = Duration::from_secs(1);
/// This many elections are taken as a sign that the cluster cannot keep a leader.
const MANY_ELECTIONS: usize = 5;
/// How many of a replica's latest reads are searched for a message or its reply.
const MAX_READS_BACK: usize = 500;
/// The greatest depth to which the callers of a statement are followed.
const MAX_CALL_DEPTH: usize = 3;

/// Adds the findings for `cause` to `notes`. A caught exception comes first if it may have caused the failure, and last
/// otherwise.
pub(super) fn explain(run: &RecordedRun<'_>, watched: &Watched<'_>, cause: &Diagnosis, notes: &mut Notes) {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    let caught = exceptions::caught(run, since.saturating_sub(FAILURE_MARGIN));
    let harmful = caught.iter().find(|exception| !exception.seems_harmless(run, watched, since + FAILURE_MARGIN));
    if let Some(harmful) = harmful {
        harmful.show(run, notes);
    }
    explain_since(run, watched, cause, since, notes);
    if let (None, Some(other)) = (harmful, caught.first()) {
        other.mention(run, notes);
    }
}

/// Looks for explanations 2 to 6 of the module's list. `since` is the time at which the failure began.
fn explain_since(run: &RecordedRun<'_>, watched: &Watched<'_>, cause: &Diagnosis, since: Duration, notes: &mut Notes) {
    let roles = &watched.roles;
    let suspect = locations::replica_and_time(run, cause)
        .map(|subject| subject.0)
        .filter(|_| cause.kind == CauseKind::Unanswered);
    let is_silent = silence::explain(run, roles, suspect, notes).is_some();
    let wants_round_trip = !(is_silent && suspect.is_some()) && cause.kind != CauseKind::MessageStorm;
    let Some(until) = run.watched_until.filter(|time| *time > since) else {
        if wants_round_trip {
            report_round_trip(run, None, &[], (since, run.known_until), notes);
        }
        return;
    };
    // If a request was simply dropped, elections and replication are irrelevant.
    if let Some(attempt) = find_ignored_request(run, watched, since) {
        return explain_ignored(run, watched, attempt, notes);
    }
    let request =
        cause.evidence.iter().filter(|item| !item.is_guess).find_map(|item| run.requests().get(item.request? as usize));
    // Find the replica that was leader for longest since the failure began. It counts only if it led for over a quarter
    // of that time, or for longer than `FAILURE_MARGIN`.
    let duration_of = |reign: &&super::roles::Reign| reign.until.min(until).saturating_sub(reign.start.time.max(since));
    let reign = roles
        .reigns
        .iter()
        .max_by_key(duration_of)
        .filter(|reign| 4 * duration_of(reign) > until - since || duration_of(reign) > FAILURE_MARGIN);
    let term_increases = term_increases(run, watched, since.saturating_sub(FAILURE_MARGIN));
    let reigns = roles.reigns.iter().filter(|reign| reign.start.time + FAILURE_MARGIN >= since).count();
    let has_unstable_leaders = term_increases.len() >= MANY_ELECTIONS && reigns >= MANY_ELECTIONS;
    if has_unstable_leaders {
        report_election(run, watched, &term_increases, notes);
    }
    // A leader that was elected without a majority can still serve clients, so missing votes alone do not explain the
    // failure. Report them only if it has a rival: several replicas are leaders at the end of the watched time.
    notes.add_violation(
        run,
        reign.and_then(|reign| checks::votes(run, roles, reign)).filter(|_| {
            roles.reigns.iter().filter(|reign| !duration_of(reign).is_zero() && reign.until >= until).count() > 1
        }),
    );
    let leader = reign.map(|reign| reign.start.id);
    // Report a lasting difference between logs only if it involves the leader. If there is no leader, differing logs
    // are not the reason why the requests wait. Nor are they if they began to differ only after the failure.
    let mut lasting = watched.differences.iter().filter(|difference| {
        difference.violation.point.time <= since + GRACE
            && difference.until > until
            && difference.blocks_replication(run)
    });
    let difference =
        lasting.find(|difference| [Some(difference.sender), Some(difference.violation.point.id)].contains(&leader));
    notes.add_violation(run, difference.map(|difference| difference.violation.clone()));

    let stuck = find_waiting_request(run, request, leader, suspect, since);
    let is_stored =
        stuck.and_then(|(id, request, read)| report_unanswered(run, watched, (id, request, read), notes)) == Some(true);
    let cannot_ack_puts = answers_only_gets(run);
    // The program has no code that acknowledges puts, so there is no line to show.
    if cannot_ack_puts && leader.is_some() {
        return;
    }
    let same_kind = run.requests().iter().filter(|other| stuck.is_none_or(|stuck| stuck.1.op == other.op));
    let last_ok =
        same_kind.filter(|other| other.ok.is_some()).max_by_key(|other| other.ok).and_then(|other| run.ok_of(other));
    // If requests of the same kind are still being answered, nothing has stalled.
    let last_answer = if is_stored { last_ok.map(|ok| ok.1.time) } else { run.report.observed.last_put };
    let has_stalled = last_answer.is_none_or(|time| time <= since + FAILURE_MARGIN);
    if has_stalled && !has_unstable_leaders {
        let last_lead =
            roles.reigns.iter().rfind(|reign| reign.start.time < since).map(|reign| run.change_stack(reign.start));
        // If no request was ever answered and no replica has led, the stall begins at the start of the run.
        let since = last_answer.map(|time| time.max(since)).or(last_lead.map(|_| since)).unwrap_or_default();
        let needs_leader = leader.is_none() && (roles.role.is_some() || !is_stored);
        let stall = Stall { id: leader, since };
        let to_lead = needs_leader.then(|| statements_for_goal(run, stall, last_lead, &["leader", "l", "leading"]));
        let answers = run
            .requests()
            .first()
            .filter(|_| !cannot_ack_puts)
            .map(|_| statements_for_goal(run, stall, last_ok.map(|ok| run.code.creating_stack(ok.1)), &["ok"]));
        to_lead.iter().chain(&answers).find_map(|wanted| report_blocker(run, wanted, stall, notes));
    }
    if let Some((id, _, read)) =
        stuck.filter(|_| is_stored && notes.found.iter().all(|found| found.1.excerpt.is_none()))
    {
        add_handling(run, id, read, false, notes);
    }
    if has_stalled && wants_round_trip {
        let lacks = |id: &Id| {
            let put = stuck.map(|stuck| stuck.1).filter(|request| request.value.is_some()).zip(watched.puts.log);
            put.is_some_and(|(put, log)| !watched.puts.has(run, run.after(*id, until), log, put))
        };
        report_round_trip(run, leader, &run.ids().filter(lacks).collect::<Vec<_>>(), (since, until), notes);
    }
    if !has_unstable_leaders && reign.is_none() && term_increases.len() >= MANY_ELECTIONS {
        report_election(run, watched, &term_increases, notes);
    }
}

/// Reports the line at which a replica dropped a request, and why.
fn explain_ignored(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    (id, request, read): (Id, &Request, &Read),
    notes: &mut Notes,
) {
    let (time, op) = (seconds(read.time), request.op.name());
    // If a variable changed, the replica may have stored the request in a form that is not recorded, such as a closure.
    // So do not claim that it ignored the request.
    let what = match changed(run, run.after_read(id, read), step(run, id, read).1, &[]) {
        Some(_) => "never answered that message",
        None => "ignored it: it neither kept nor answered that message",
    };
    let text = format!("at {time}, {id} read {op} #{}, and {what}", request.number);
    match step(run, id, read) {
        ([], _) => add_reaction(run, id, read, (&text, true), notes),
        // The replica sent something, but not about this request. So show the branch that matched the request's type
        // instead.
        (_, end) => {
            let branch = run.probes_before(end).take_while(|probe| probe.order > read.order).find(|probe| {
                let test = run.location_of(probe).and_then(|location| run.code.statement(location));
                test.zip(probe.expressions.first())
                    .is_some_and(|(test, part)| part.outcome == Some(true) && test.part(Role::Word, op).is_some())
            });
            notes.add_with_excerpt(
                run.after_read(id, read),
                text,
                branch.and_then(|probe| excerpts::probed(run, id, probe)),
            );
        }
    }
    notes.add_values(run, run.after_read(id, read), &watched.roles.variables(run, id));
    notes.settled.extend([Claim::NeedlessElections, Claim::ImpatientCandidates]);
    notes.settled.extend(watched.roles.reign_at(run.after_read(id, read)).map(|_| Claim::FollowerIgnoresClients));
    let stall = Stall { id: Some(id), since: Duration::ZERO };
    let blockers = stall.blockers(run, &statements_for_goal(run, stall, None, &["ok"]));
    // Whether the statement that blocks `ok` shows that this type of request has no handler. That is so if the
    // statement defines a function that nothing calls, or tests the message type.
    let lacks_handler = |test: &Statement| test.kind == Kind::Function || run.code.dispatches(test, test.span());
    // The condition that drops the request may wait for a variable that never changes, such as the commit index. So
    // also report what keeps the assignments of that variable from running.
    let guard = last_test(run, run.after_read(id, read), step(run, id, read).1);
    let guard = guard.and_then(|(_, location)| run.code.statement(location)).filter(|test| !lacks_handler(test));
    let tested = guard.iter().flat_map(|test| test.names(Role::Read)).filter(|name| !is_role_or_type(name));
    let awaited: Vec<_> = tested.flat_map(|name| run.code.writers(name)).collect();
    let skipped: Vec<_> = (blockers.iter())
        .filter(|blocker| lacks_handler(blocker.test) || awaited.iter().any(|writer| writer.is(blocker.skipped)))
        .map(|blocker| blocker.skipped)
        .collect();
    report_blocker(run, &skipped, stall, notes);
}

/// The statements that must run to reach a goal, such as becoming leader or sending `ok`.
///
/// If the goal was reached before, `last` is the call stack that reached it. The result is then the innermost statement
/// of that stack that no longer runs. Otherwise the result is all statements that send or assign a string or a constant
/// named like one of `words`.
fn statements_for_goal<'a>(
    run: &RecordedRun<'a>,
    stall: Stall,
    last: Option<&[SourceLocation]>,
    words: &[&str],
) -> Vec<&'a Statement> {
    let is_goal = |word: &str| words.iter().any(|wanted_word| has_part(word, wanted_word));
    let statements = |locations: &[SourceLocation]| {
        locations
            .iter()
            .filter_map(|location| run.code.statement(location))
            .find(|statement| !stall.runs(run, statement))
            .into_iter()
            .collect()
    };
    last.map_or_else(|| run.code.producers(is_goal), statements)
}

/// Whether the program can send `ok` only for gets, and has received only puts. The clients send no get until a put is
/// acknowledged, so the code for gets cannot have run, and must not be blamed.
fn answers_only_gets(run: &RecordedRun<'_>) -> bool {
    let answers = run.code.producers(|word| has_part(word, "ok"));
    run.requests().iter().all(|request| request.op == Op::Put)
        && !answers.is_empty()
        && answers.iter().all(|answer| serves_gets(run, answer, 0))
}

/// Whether `part` is one of the words of a name such as `handle_get`, ignoring case.
fn has_part(name: &str, part: &str) -> bool {
    name.split('_').any(|word| word.eq_ignore_ascii_case(part))
}

/// Whether a statement runs only for gets, judging by the name of its function, its conditions, or its callers.
fn serves_gets(run: &RecordedRun<'_>, statement: &Statement, depth: usize) -> bool {
    let is_guarded = run.code.guards(statement).enumerate().any(|(at, (test, outcome))| {
        let [get, put] = ["get", "put"].map(|op| test.names(Role::Word).any(|word| has_part(word, op)));
        let matches = outcome != run.code.line(test.source, test.line).contains("!=");
        // The `else` of a test for puts counts as the branch for gets only if that test is the innermost condition. For
        // example, after `if type == "put"`, a plain `else` counts. `elif type == "vote"` does not, although it is in
        // the `else` of that test too.
        get != put && if matches { get } else { put && at == 0 }
    });
    let mut callers = run.code.callers(&statement.function).peekable();
    // A function such as `get_response` may build every answer, so ignore its name and judge by its callers.
    let is_getter = statement.function.trim_start_matches('_').starts_with("get_") && callers.peek().is_some();
    is_guarded
        || !is_getter && has_part(&statement.function, "get") && !has_part(&statement.function, "put")
        || depth < MAX_CALL_DEPTH
            && callers.peek().is_some()
            && callers.all(|caller| serves_gets(run, caller, depth + 1))
}

/// Reports the condition that keeps the `wanted` statements from running.
fn report_blocker<'a>(run: &RecordedRun<'a>, wanted: &[&'a Statement], stall: Stall, notes: &mut Notes) -> Option<()> {
    let (blocker, excerpt) = excerpts::stalled(run, wanted, stall)?;
    let mut text = format!("{} {}", run.code.location(&blocker.skipped.location()), stall.remark(run, &blocker));
    if blocker.probe.is_some() {
        let test = tested(run, &blocker.test.location(), blocker.probe);
        text += &format!(", though {} {test} at {}", blocker.point.id, seconds(blocker.point.time));
    }
    notes.add_captioned(blocker.point, text, Some(excerpt));
    Some(())
}

/// The unanswered client messages from `since` on that were sent to a replica in the watched time, and early enough to
/// be answered before the run ended.
fn unanswered<'a>(run: &RecordedRun<'a>, since: Duration) -> impl DoubleEndedIterator<Item = &'a Unanswered> + Clone {
    let open = run
        .report
        .observed
        .unanswered
        .iter()
        .filter(move |attempt| attempt.fate == Fate::UnderWay && attempt.time >= since);
    let open = open.filter(|attempt| attempt.time + FAILURE_MARGIN / 2 < run.report.duration);
    open.filter(|attempt| {
        run.is_watched(attempt.time + REACTION_TIME) && attempt.to.is_some_and(|id| run.is_replica(id))
    })
}

/// Finds a request that a replica has ignored. The candidate is the last unanswered request that was sent to a leader,
/// or else the last one that was sent to any replica. It counts as ignored if all of these hold:
///
/// - It appears in none of that replica's variables or sent messages.
/// - No request of the same kind (get or put) ever got `ok`.
/// - The replica was leader when it read the request. This is not required if there were many reigns and no replica
///   ever answered a client, because clients then get no answer from a replica in any role.
fn find_ignored_request<'a>(
    run: &RecordedRun<'a>,
    watched: &Watched<'_>,
    since: Duration,
) -> Option<(Id, &'a Request, &'a Read)> {
    let leads = |id: Id, time: Duration| watched.roles.reign_at(run.after(id, time)).is_some();
    let has_no_answers = watched.roles.reigns.len() >= MANY_ELECTIONS
        && run.report.observed.replicas.iter().all(|replica| replica.answers == 0);
    let mut open = unanswered(run, since);
    let at_leader = open.clone().rfind(|attempt| attempt.to.is_some_and(|id| leads(id, attempt.time)));
    let attempt = at_leader.or(open.next_back())?;
    let (id, mid, request) = (attempt.to?, attempt.mid.as_str(), run.requests().get(attempt.request as usize)?);
    let (replica, end) = (run.replica(id), run.after(id, run.watched_until?));
    let read =
        replica.reads.iter().find(|read| read.text.contains(mid) && run.is_watched(read.time + REACTION_TIME))?;
    let has_trace = |text: &str| {
        replica.sends.iter().any(|sent| sent.text.contains(text))
            || !Holdings::new(run, id, &HashSet::from([text])).kept(run, end, text).is_empty()
    };
    let is_served = run.requests().iter().any(|other| other.op == request.op && other.ok.is_some());
    (!is_served
        && (has_no_answers || leads(id, read.time))
        && !has_trace(mid)
        && !request.value.as_deref().is_some_and(has_trace))
    .then_some((id, request, read))
}

/// Finds a request that was never answered. Returns it with the replica that read it and the record of that read.
///
/// - If `suspect` is set, chooses the first unanswered request to that replica.
/// - Otherwise there must be a `leader`. Chooses the first unanswered request to the leader that is of the same kind
///   (get or put) as `named`, the request that the cause names, if any. Failing that, chooses the first unanswered
///   request to any replica.
///
/// If no variable holds the chosen request, returns the same replica's last unanswered request of that kind instead.
fn find_waiting_request<'a>(
    run: &RecordedRun<'a>,
    named: Option<&'a Request>,
    leader: Option<Id>,
    suspect: Option<Id>,
    since: Duration,
) -> Option<(Id, &'a Request, &'a Read)> {
    let open = unanswered(run, since);
    let at = |id: Option<Id>| open.clone().filter(move |attempt| attempt.to == id);
    let attempt = match suspect {
        Some(_) => at(suspect).next(),
        None => at(leader)
            .find(|attempt| named.is_none_or(|named| named.op == attempt.op))
            .or(open.clone().find(|_| leader.is_some())),
    }?;
    let id = attempt.to?;
    let read_of = |mid: &str| run.replica(id).reads.iter().find(|read| read.text.contains(mid));
    // If a variable holds the request, the finding can name that variable. Otherwise the finding must show the lines
    // that handled the request. The recording keeps only the last time at which each line ran, so use the last request
    // of the same kind in that case.
    let is_stored = {
        let (mid, end) = (attempt.mid.as_str(), run.after(id, run.watched_until?));
        !Holdings::new(run, id, &HashSet::from([mid])).kept(run, end, mid).is_empty()
    };
    let attempt = if is_stored { attempt } else { at(Some(id)).rfind(|other| other.op == attempt.op)? };
    Some((id, run.requests().get(attempt.request as usize)?, read_of(attempt.mid.as_str())?))
}

/// Reports what happened to an unanswered request: the answer that never arrived, the variables that stored the
/// request, or else the replica's reaction to it. Returns whether the finding says that variables stored the request,
/// or `None` if no time was watched and so nothing is reported.
fn report_unanswered(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    (id, request, read): (Id, &Request, &Read),
    notes: &mut Notes,
) -> Option<bool> {
    let end = run.after(id, run.watched_until?);
    let mid = Header::of(&read.text).mid;
    let mut holds = Holdings::new(run, id, &HashSet::from([mid.as_str()])).since_arrival(run, end, &mid);
    if let Some(value) = request.value.as_ref().filter(|_| run.is_unique(request)) {
        let mut more = watched.puts.of(id).kept(run, end, value);
        more.retain(|hold| {
            holds.iter().all(|known| known.variable != hold.variable) && run.change(id, hold.gained).time >= read.time
        });
        holds.extend(more);
    }
    let point = run.after_read(id, read);
    let mut what = format!("at {}, {id} read {} #{}", seconds(read.time), request.op.name(), request.number);
    // An answer may have been lost, or sent to the wrong receiver.
    let is_answer = |sent: &Sent| ["ok", "fail", "redirect"].contains(&Header::of(&sent.text).kind.as_str());
    match run.replica(id).sends.iter().find(|sent| sent.text.contains(&mid) && is_answer(sent)) {
        None => what += ", and never answered that message",
        Some(sent) => {
            let to = sent.header.as_ref().map_or_else(String::new, |header| format!(" to {}", header.0));
            let text = format!("{what}, and sent {} with its MID{to}{}", kind(&sent.text), run.code.sent_at(sent));
            notes.add_explained(run, run.before_send(id, sent), text, run.code.creating_stack(sent));
            notes.settled.extend([Claim::CommitUnanswered, Claim::FollowerIgnoresClients]);
            return Some(false);
        }
    }
    if holds.is_empty() {
        add_reaction(run, id, read, (&what, true), notes);
    } else {
        let logged = watched.puts.log.filter(|_| request.value.is_some()).and_then(|log| {
            let living = run.ids().filter(|replica| run.is_up(*replica, end.time, end.time));
            let holders =
                list_ids(living.filter(|replica| watched.puts.has(run, run.after(*replica, end.time), log, request)));
            (!holders.is_empty()).then(|| format!(". At {}, `{log}` had its value in {holders}", seconds(end.time)))
        });
        let kept = logged.unwrap_or_else(|| format!(": {}", describe_holds(run, end, &holds).join("; ")));
        notes.add(point, what + &kept);
    }
    if watched.roles.reign_at(point).is_some() {
        notes.settled.push(Claim::FollowerIgnoresClients);
    }
    // Show the replica's role and term, unless it stored the request and stayed leader.
    let role = watched.roles.variables(run, id);
    match watched.roles.reign_at(point) {
        None => notes.add_values(run, point, &role),
        Some(reign) if reign.until < end.time && run.is_up(id, read.time, end.time) => {
            notes.add_values(run, run.after(id, reign.until), &role);
        }
        Some(_) if holds.is_empty() => notes.add_values(run, point, &role),
        Some(_) => {}
    }
    Some(!holds.is_empty())
}

/// The changes from `since` on that raised a replica's term above every term that any replica had before, each with the
/// new term.
fn term_increases(run: &RecordedRun<'_>, watched: &Watched<'_>, since: Duration) -> Vec<(Point, i64)> {
    let mut changes: Vec<(Point, i64)> = Vec::new();
    for id in run.ids() {
        for &at in watched
            .roles
            .term
            .and_then(|name| run.variable(id, name))
            .map_or(&[][..], |variable| run.history(id, variable))
        {
            if let Edit::Set(value) = &run.change(id, at).edit {
                changes.extend(number(value).map(|term| (run.before_change(id, at), term)));
            }
        }
    }
    changes.sort_by_key(|rise| rise.0.time);
    let mut highest = 0;
    changes.retain(|&(point, term)| {
        let is_new = term > highest;
        highest = term.max(highest);
        is_new && point.time >= since && run.is_watched(point.time)
    });
    changes
}

/// Reports one of many elections, as an example. If some elections began while there was a leader, the example is the
/// last of those, together with the last message that the candidate had from that leader. Otherwise the example is the
/// last election.
fn report_election(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    term_increases: &[(Point, i64)],
    notes: &mut Notes,
) -> Option<()> {
    let (name, reigns) = (watched.roles.term?, &watched.roles.reigns);
    let during_reign = term_increases.iter().rev().find_map(|&(point, _)| {
        Some((
            point,
            reigns.iter().rfind(|reign| {
                reign.start.time < point.time && point.time <= reign.until.saturating_add(REACTION_TIME)
            })?,
        ))
    });
    let (&(first, low), &(last, high)) = (term_increases.first()?, term_increases.last()?);
    let point = during_reign.map_or(last, |during_reign| during_reign.0);
    let stack = run.change(point.id, point.changes).stack;
    let text = format!(
        "from {} to {}, the highest `{name}` rose from {low} to {high}. {} raised it at {}{}",
        seconds(first.time),
        seconds(last.time),
        point.id,
        seconds(point.time),
        run.code.at(stack),
    );
    notes.add_explained(run, point, text, run.change_stack(point));
    let leader = during_reign?.1.start.id;
    let mut reads = run.reads_before(point).iter().rev().take(MAX_READS_BACK);
    let heard = reads.find(|read| run.sender(read) == Some(leader))?;
    let start = format!("its last message from {leader} before that: {}", reading(run, point.id, heard, true));
    add_reaction(run, point.id, heard, (&start, true), notes);
    Some(())
}

/// Reports, as background, the last message between replicas that got a reply, and how that reply was handled. A
/// message from `leader` is preferred, and after that an exchange with one of the replicas in `behind`. These are the
/// replicas whose logs lack the unanswered put.
fn report_round_trip(
    run: &RecordedRun<'_>,
    leader: Option<Id>,
    behind: &[Id],
    (since, until): (Duration, Duration),
    notes: &mut Notes,
) -> Option<()> {
    let until = until.saturating_sub(REACTION_TIME);
    let reads = run.ids().flat_map(|id| {
        let recent = run.reads_before(run.after(id, until)).iter().rev().take(MAX_READS_BACK);
        let mut recent = recent
            .take_while(move |read| read.time >= since)
            .filter_map(move |read| Some((id, read, run.sender(read)?)));
        let last = recent.next();
        last.into_iter().chain(recent.find(|candidate| behind.contains(&candidate.2)))
    });
    let trips = reads.map(|(id, read, sender)| {
        let trigger = run.send_of(read).and_then(|(_, sent)| run.triggering_read(run.before_send(sender, sent)));
        (id, read, sender, trigger.filter(|read| run.sender(read) == Some(id)))
    });
    let (id, read, sender, asked) = trips.max_by_key(|&(id, read, sender, asked)| {
        (asked.is_some(), Some(id) == leader, behind.contains(&sender) || behind.contains(&id), read.time)
    })?;
    let known = notes.found.len();
    if let Some(asked) = asked {
        add_handling(run, sender, asked, true, notes);
    }
    add_handling(run, id, read, asked.is_none(), notes);
    notes.mark_as_background(known);
    Some(())
}
