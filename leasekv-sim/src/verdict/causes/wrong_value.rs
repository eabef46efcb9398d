//! Explains a get that returned a wrong value, and tells the story of the put that it missed.

use std::collections::BTreeMap;

use super::breaches::{self, Rule};
use super::cause::{RuleInput, format_replicas, list, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::elections;
use super::guess::{Claim, Guess};
use super::kind::CauseKind;
use super::reading::{Message, REPLY_TIME, Reading, Reign, Role, in_term, senders};
use super::trail::Trail;
use crate::record::exchange::Request;
use crate::record::observed::{Origin, WrongValue};
use leasekv::id::Id;

/// The story names at most this many leaders.
const MAX_REIGNS: usize = 4;

/// Reports a get that returned a wrong value. The evidence is the story, in the order of time.
pub(super) fn wrong_value(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let wrong = input.observed.wrong_value.as_ref().filter(|it| it.is_first)?;
    let wrong = WrongValue { origin: proven_origin(reading, wrong), ..wrong.clone() };
    let (text, guess, story) = describe(input, reading, &wrong);
    let count = story.len() as u64 + input.counters.incorrect.saturating_sub(1);
    Some(Diagnosis::new(CauseKind::Incorrect, text).with_guess(guess).with_evidence(story.into_iter(), count))
}

/// Finds the put whose value a get saw too early, and whether a refused attempt at it took effect. The clients cannot
/// tell: they repeat each refused put, and their open puts to one key have the same value.
fn proven_origin(reading: Option<&Reading<'_>>, wrong: &WrongValue) -> Origin {
    let (Origin::Pending(number) | Origin::Refused(number)) = wrong.origin else {
        return wrong.origin;
    };
    let Some((reading, last)) = reading.and_then(|it| Some((it, it.requests.get(number as usize)?))) else {
        return Origin::Pending(number);
    };
    let received = |put: &Request| put.received.map_or(wrong.time, |(time, _)| time.min(wrong.time));
    let is_alike = |it: &&Request| (&it.key, &it.value) == (&last.key, &last.value);
    let alike: Vec<&Request> = reading.requests[..number as usize].iter().filter(is_alike).collect();
    let came_first = |it: &&&Request| {
        let was_asked = it.received.is_some_and(|(time, id)| id == wrong.by && time < received(last));
        let was_sent = || reading.deliveries(it, received(last)).iter().any(|(sent, _)| sent.to == wrong.by);
        it.ok.is_none_or(|(time, _)| time >= wrong.time) && it.received.is_some() && (was_asked || was_sent())
    };
    let put = alike.iter().find(came_first).map_or(last, |it| *it);
    // The attempt that was open at the time of the get was refused, too, if a later one followed.
    let all_refused = put.is_refused || put.received.is_some_and(|(time, _)| time > wrong.time);
    let spread_before = || alike.is_empty() && !reading.deliveries(put, received(put)).is_empty();
    match all_refused || spread_before() {
        true => Origin::Refused(put.number),
        false => Origin::Pending(put.number),
    }
}

/// Reports a history that is not linearizable. If a get missed an acknowledged put, explains that get.
pub(super) fn not_linearizable(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let said = input.observed.history_violation.as_ref()?;
    let stale = reading.filter(|_| input.observed.wrong_value.is_none()).and_then(|it| stale_get(it.requests));
    let restarted = input.observed.replicas.iter().filter(|it| !it.started.is_zero());
    let restarted: Vec<Id> = restarted.map(|it| it.id).collect();
    let (said, guess, story) = match stale {
        Some(wrong) => describe(input, reading, &wrong),
        None if restarted.is_empty() => (said.clone(), None, Vec::new()),
        None => (format!("{said}; {} had restarted", format_replicas(&restarted)), Some(lost_in_restart()), Vec::new()),
    };
    let text = format!("what the clients saw is not linearizable: {said}");
    Some(Diagnosis::new(CauseKind::NotLinearizable, text).with_guess(guess).with_evidence(story.into_iter(), 0))
}

fn lost_in_restart() -> Guess {
    Guess::new("the restart lost data", "acknowledged puts must survive a restart, in the replica's directory")
}

/// Finds the first get whose value had been overwritten, by an acknowledged put, before the get was made.
pub(super) fn stale_get(requests: &[Request]) -> Option<WrongValue> {
    let mut puts: BTreeMap<&str, Vec<&Request>> = BTreeMap::new();
    for put in requests.iter().filter(|it| it.value.is_some()) {
        puts.entry(&put.key).or_default().push(put);
    }
    let is_done_before = |put: &Request, time| put.ok.is_some_and(|(ok, _)| ok < time);
    requests.iter().find_map(|get| {
        let ((time, by), (named_leader, value)) = (get.ok?, get.result.as_ref()?);
        let puts = puts.get(&*get.key)?;
        let puts = &puts[..puts.partition_point(|it| it.time <= time)];
        let missed = puts.iter().rfind(|it| is_done_before(it, get.time))?;
        let origin = match puts.iter().rfind(|it| it.value.as_deref() == Some(value)) {
            Some(old) if is_done_before(old, missed.time) => Origin::Overwritten(old.number),
            None if value.is_empty() => Origin::Empty,
            _ => return None,
        };
        Some(WrongValue {
            time,
            by,
            request: get.number,
            origin,
            expected_put: missed.number,
            acknowledged: missed.ok,
            named_leader: *named_leader,
            leader: None,
            is_first: true,
        })
    })
}

/// Returns the description of a wrong answer, a guess at its cause, and its story.
fn describe(
    input: &RuleInput<'_>,
    reading: Option<&Reading<'_>>,
    wrong: &WrongValue,
) -> (String, Option<Guess>, Vec<Finding>) {
    let (by, get, current) = (wrong.by, wrong.request, wrong.expected_put);
    let value = match wrong.origin {
        Origin::Empty => "an empty value".to_owned(),
        Origin::Overwritten(put) => format!("the old value of put #{put}"),
        Origin::Refused(put) => format!("the value of put #{put}, which was answered with redirect or fail"),
        Origin::Pending(put) => format!("the value of put #{put}, which was not acknowledged yet"),
        Origin::OtherKey(put) => format!("the value of another key, of put #{put}"),
        Origin::Unknown => "a value that this client has never put".to_owned(),
    };
    let (subject, though) = match (wrong.origin, wrong.acknowledged) {
        (Origin::Pending(put) | Origin::Refused(put), _) => (put, String::new()),
        (_, Some((time, id))) => {
            (current, format!(", though {id} had acknowledged put #{current} at {}", seconds(time)))
        }
        (_, None) => (current, format!(", though put #{current} had been acknowledged")),
    };
    let put = reading.and_then(|it| Some((it, it.requests.get(subject as usize)?)));
    let (why, guess) = explain(input, wrong, put);
    let text = format!("at {} replica {by} answered get #{get} with {value}{though}{why}", seconds(wrong.time));
    let mut story = put.map_or_else(Vec::new, |(reading, put)| story(reading, put, wrong));
    if let Some((time, id)) = wrong.acknowledged.filter(|_| subject == current) {
        story.push(Finding::at(time, Some(id), Some(current), format!("{id} acknowledges put #{current}")));
    }
    story.push(Finding::at(wrong.time, Some(by), Some(get), format!("{by} answers get #{get} with {value}")));
    story.sort_by_key(|it| it.time_ns);
    (text, guess, story)
}

/// Tells who received `put`, where it went, who confirmed it, and who led until the wrong answer.
fn story(reading: &Reading<'_>, put: &Request, wrong: &WrongValue) -> Vec<Finding> {
    let number = put.number;
    let mut story = Vec::new();
    let received = put.received.filter(|(time, _)| *time <= wrong.time);
    if let Some((time, id)) = received {
        let text = format!("{id} receives put #{number} from its client");
        story.push(Finding::at(time, Some(id), Some(number), text));
    }
    let deliveries = reading.deliveries(put, wrong.time);
    story.extend(Trail::new(reading, put, wrong.time).story(wrong.by));
    let mut tell = |time, id, text| story.push(Finding::at(time, Some(id), Some(number), text).guessed());
    let until = put.ok.map_or(wrong.time, |(time, _)| time.min(wrong.time));
    let replies: Vec<_> = deliveries.iter().filter_map(|it| it.1).filter(|it| it.passed && it.time <= until).collect();
    if let Some(last) = replies.iter().max_by_key(|it| it.time) {
        let who = list(&senders(replies.iter().copied()));
        let verb = if replies.iter().all(|it| it.confirms()) { "confirmed" } else { "answered" };
        tell(last.time, last.to, format!("it is {verb} by {who} ({})", last.quoted()));
    }
    let since = received.map_or(put.time, |it| it.0);
    let reigns = reading.reigns.iter().filter(|it| since < it.since && it.since <= wrong.time);
    for reign in reigns.rev().take(MAX_REIGNS) {
        let votes = match senders(elections::votes_for(reading, reign))[..] {
            [] => String::new(),
            ref voters => format!(", with votes of {}", list(voters)),
        };
        let text = format!("{} begins to lead{}{votes}", reign.leader, in_term(reign.term));
        story.push(Finding::at(reign.since, Some(reign.leader), None, text).guessed());
    }
    story
}

/// Returns what else the run proves about the wrong value, with its leading punctuation, and a guess. `put` is the one
/// that the get missed, or saw too early.
fn explain(
    input: &RuleInput<'_>,
    wrong: &WrongValue,
    put: Option<(&Reading<'_>, &Request)>,
) -> (String, Option<Guess>) {
    let since = wrong.acknowledged.map(|it| it.0);
    let all = input.observed.replicas.iter();
    let restarted = all.filter(|it| Some(it.started) > since && !it.started.is_zero() && it.started <= wrong.time);
    let restarted: Vec<Id> = restarted.map(|it| it.id).collect();
    let displaced = || {
        let (reading, put) = put?;
        Some(reading.guess(Trail::new(reading, put, wrong.time).displaced(wrong.by)?))
    };
    match (wrong.origin, put) {
        (Origin::Pending(_), Some((reading, put))) => {
            let fate = match put.ok {
                Some((time, id)) => format!("; {id} acknowledged it only at {}", seconds(time)),
                None => "; nobody ever acknowledged it".to_owned(),
            };
            (fate, displaced().or_else(|| Some(unacknowledged(reading, put, wrong))))
        }
        (Origin::Pending(_), None) => (String::new(), None),
        (Origin::Refused(_), _) => {
            let advice = "a request that is answered with redirect or fail must have no effect";
            (String::new(), displaced().or_else(|| Some(Guess::new("the refused attempt stored the value", advice))))
        }
        (Origin::OtherKey(_) | Origin::Unknown, _) => {
            (": a get returns what the last put to the same key has stored".to_owned(), None)
        }
        _ if restarted.contains(&wrong.by) => {
            (format!("; {} had restarted", format_replicas(&restarted)), Some(lost_in_restart()))
        }
        _ if is_from_follower(put.map(|it| it.0), wrong) => {
            let advice = "only the leader may answer a get; others must redirect";
            let guess =
                Guess::new(&format!("{} was not the leader", wrong.by), advice).claiming(Claim::FollowerAnswersGets);
            (format!("; that answer has {} as `leader`", wrong.named_leader), Some(guess))
        }
        _ => (String::new(), put.and_then(|(reading, put)| Some(reading.guess(missed(input, reading, put, wrong)?)))),
    }
}

pub(super) fn is_from_follower(reading: Option<&Reading<'_>>, wrong: &WrongValue) -> bool {
    wrong.named_leader != wrong.by && !is_from_leader(reading, wrong)
}

/// Whether the replica acted as a leader among its peers when it answered. Its answer may name another `leader` all the
/// same, for example one that it has copied from the request.
fn is_from_leader(reading: Option<&Reading<'_>>, wrong: &WrongValue) -> bool {
    let Some(reading) = reading else { return wrong.leader == Some(wrong.by) };
    reading.reign_of(wrong.by, wrong.time).is_some_and(|reign| {
        let mut later = reading.during(reign.until, wrong.time).iter();
        !later.any(|it| it.role == Role::Asks || it.role == Role::Leads && it.from != wrong.by)
    })
}

/// Explains a get that saw a put whose client was still waiting.
fn unacknowledged(reading: &Reading<'_>, put: &Request, wrong: &WrongValue) -> Guess {
    if put.ok.is_some() {
        return Guess::for_raft(
            "a get must see only committed puts, and answers must be sent in the order in which the requests take effect",
        );
    }
    let trail = Trail::new(reading, put, wrong.time);
    let went = trail.index().filter(|_| !trail.is_moved).and(trail.summary());
    let went = went.map_or_else(String::new, |it| format!("{it}; "));
    let guess = Guess::from(
        "either the put was applied without being committed, as happens if logs differ, or it was committed and its \
         client was not told"
            .to_owned(),
    );
    let guess = match (put.received, reading.reign_of(wrong.by, wrong.time)) {
        (Some((time, id)), Some(reign)) if reign.since > time => guess.claiming(Claim::Led(wrong.by)).after(&format!(
            "{id} got it at {}, and {} began to lead{} at {}; ",
            seconds(time),
            wrong.by,
            in_term(reign.term),
            seconds(reign.since),
        )),
        _ => guess,
    };
    reading.guess(guess.after(&went))
}

/// Explains a leader's answer that lacks an acknowledged put.
fn missed(input: &RuleInput<'_>, reading: &Reading<'_>, put: &Request, wrong: &WrongValue) -> Option<Guess> {
    let by = wrong.by;
    let (acknowledged, acknowledged_by) = put.ok?;
    let trail = Trail::new(reading, put, wrong.time);
    let is_other = acknowledged_by != by;
    // A deposed leader would have missed the put even if it had been sent.
    let is_deposed = reading.reign_of(by, wrong.time).is_some_and(|it| it.since < acknowledged);
    if let Some(why) = trail.uncarried().filter(|_| is_other && !is_deposed) {
        return Some(Claim::NotReplicated.says(why));
    }
    if let Some(why) = Trail::new(reading, put, acknowledged + REPLY_TIME).displaced(acknowledged_by) {
        return Some(why);
    }
    let reign = reading.reign_of(by, wrong.time)?;
    let mut breaches = breaches::find(input, reading);
    // An election without a majority lets a replica lead that lacks a put. `elected_without` tells that.
    breaches.retain(|it| {
        matches!(it.rule, Rule::SameTerm | Rule::FollowedOldTerm)
            && it.concerns(put.time, wrong.time, &[by, acknowledged_by])
    });
    let broken = breaches.into_iter().next().map(|it| it.guess);
    let is_newer = |it: &&Reign| it.leader != by && (it.term, it.since) > (reign.term, reign.since);
    if let Some(newer) = reading.reigns.iter().filter(|it| it.since <= wrong.time).rfind(is_newer) {
        let mut heard = reading.during(newer.since, wrong.time).iter();
        let told = heard.find(|it| it.to == by && it.passed && it.term > reign.term);
        let ignored = breaches::ignores_term(reading, reign).filter(|it| it.since <= wrong.time).map(|it| it.guess);
        let unelected =
            [reign, newer].into_iter().find_map(|it| unelected(reading, it)).filter(|_| newer.term == reign.term);
        let why = match (ignored.or(unelected).or(broken), told) {
            (Some(broken), _) => broken,
            (None, Some(told)) => Claim::IgnoresHigherTerm.says(format!(
                "{} sent {by} `{}`{} at {}, and a leader that sees a higher term must step down",
                told.from,
                told.kind,
                in_term(told.term),
                seconds(told.time)
            )),
            (None, None) => "a deposed leader may not know that it is, so a leader must hear from a majority before it answers a get".to_owned().into(),
        };
        return Some(why.after(&format!(
            "{by} still leads{}, though {} has led{} since {}; ",
            in_term(reign.term),
            newer.leader,
            in_term(newer.term),
            seconds(newer.since),
        )));
    }
    if acknowledged_by == by && reign.since <= acknowledged {
        let asked = reading.requests.get(wrong.request as usize).and_then(|get| get.received);
        if let Some((time, _)) = asked.filter(|(time, _)| *time <= acknowledged) {
            return Some(format!(
                "{by} got the get at {}, before it acknowledged that put; a get must return what the store holds when \
                 its answer is sent, and a put must be applied before it is acknowledged",
                seconds(time)
            ).into());
        }
        return Some(
            format!(
                "{by} led{} all that time, so it did not apply that put to its store, applied an old put again, or looks \
             up something else for a get",
                in_term(reign.term)
            )
            .into(),
        );
    }
    let leads = format!("began to lead{} at {}", in_term(reign.term), seconds(reign.since));
    // A leader in between that lacked the put may have removed it from the others' logs.
    let mut between = reading.reigns.iter().filter(|it| acknowledged < it.since && it.since < reign.since);
    if let Some(why) = between.find_map(|it| led_without(reading, put, it)) {
        return Some(why);
    }
    let deliveries = reading.deliveries(put, reign.since);
    let sent = deliveries.iter().find(|(it, _)| it.to == by);
    let sent = sent.map(|(it, _)| format!("was sent that put's value in `{}` at {}", it.kind, seconds(it.time)));
    let asked =
        put.received.filter(|it| it.1 == by).map(|it| format!("got that put from its client at {}", seconds(it.0)));
    if let Some(got) = sent.or(asked) {
        if let Some(why) = trail.unkept(by).or_else(|| trail.blocked(by)) {
            return Some(why);
        }
        let went = trail.index().and(trail.summary()).map_or_else(String::new, |it| format!("{it}; "));
        let seen = format!("{went}{by} {got}, and {leads}");
        return Some(match broken {
            Some(broken) => broken.after(&format!("{seen}; ")),
            None => {
                let advice = "If not, it should have lost the election for its incomplete log. If so, it dropped the entry, \
                              or had not applied it when it answered";
                let gist = Some(format!("the messages do not show whether {by} stored the put. {advice}"));
                let text = format!("{seen}. The messages do not show whether it stored the put. {advice}");
                Guess { gist, ..Claim::MayLackPut.says(text) }
            }
        });
    }
    if !reading.shows_puts() {
        return broken;
    }
    let why = unelected(reading, reign).or(broken).or_else(|| elected_without(reading, put, reign));
    let guess = match why {
        Some(why) if why.claims.contains(&Claim::Led(by)) => why.after(&format!("{by} did not have that put; ")),
        Some(why) => why.after(&format!("{by} {leads} without that put; ")),
        None => format!("{by} {leads} without that put").into(),
    };
    Some(guess.claiming(Claim::LacksPut).claiming(Claim::Led(by)))
}

/// Describes the leader of `reign`, if the messages show that it lacked the acknowledged `put`.
pub(super) fn led_without(reading: &Reading<'_>, put: &Request, reign: &Reign) -> Option<Guess> {
    let (leader, number) = (reign.leader, put.number);
    let has_put = put.ok?.1 == leader
        || reading.deliveries(put, reign.since).iter().any(|(sent, _)| sent.to == leader)
        || reading.during(put.time, reign.until).iter().any(|sent| sent.from == leader && sent.carries(put));
    if has_put || !reading.shows_puts() {
        return None;
    }
    let (term, since) = (in_term(reign.term), seconds(reign.since));
    let why = elected_without(reading, put, reign).map(|it| it.after("; ")).unwrap_or_default();
    let start = format!("{leader} had begun to lead{term} at {since} without the acknowledged put #{number}");
    Some(why.after(&start).claiming(Claim::Led(leader)))
}

/// Describes the leader of `reign`, if no majority ever voted for it.
fn unelected(reading: &Reading<'_>, reign: &Reign) -> Option<Guess> {
    breaches::without_majority(reading, reign).filter(|it| it.rule != Rule::LedEarly).map(|it| it.guess)
}

/// Explains how a replica that never took `put` could win its election.
fn elected_without(reading: &Reading<'_>, put: &Request, reign: &Reign) -> Option<Guess> {
    let (acknowledged, by) = put.ok?;
    if let Some(why) = unelected(reading, reign) {
        return Some(why);
    }
    let holders = |until| -> Vec<Id> {
        let others = reading.deliveries(put, until).into_iter().map(|(it, _)| it.to);
        others.filter(|id| *id != by).chain([by]).collect()
    };
    if holders(reign.since.max(acknowledged)).len() < reading.majority {
        return Some(
            format!(
                "only {} can have had it when it was acknowledged: a majority must have a put before it is committed",
                list(&holders(acknowledged))
            )
            .into(),
        );
    }
    // A replica that accepts what follows a put, without the put, has a gap in its log.
    let is_next = |it: &&Request| it.value.is_some() && it.time > acknowledged && it.time < reign.since;
    for later in reading.requests.iter().filter(is_next).take(5) {
        let deliveries = reading.deliveries(later, reign.since);
        let taken = deliveries.iter().find(|(it, _)| it.to == reign.leader && it.role == Role::Leads);
        if let Some((sent, Some(reply))) = taken.filter(|(_, reply)| reply.is_some_and(Message::confirms)) {
            return Some(
                format!(
                    "at {} it accepted `{}` with the later put #{} ({}): a follower must refuse entries unless its log \
                 matches at the previous index and term",
                    seconds(sent.time),
                    sent.kind,
                    later.number,
                    reply.quoted(),
                )
                .into(),
            );
        }
    }
    let replies = reading.deliveries(put, reign.since).into_iter().filter_map(|it| it.1);
    let holders = senders(replies.filter(|it| it.confirms()));
    let mut votes = elections::votes_for(reading, reign);
    votes.retain(|it| it.from == by || holders.contains(&it.from));
    let kind = reading.request_kind(&reading.elections[reign.election?]);
    let (voters, vote) = (list(&senders(votes.iter().copied())), votes.first()?.quoted());
    let advice =
        "vote only for a candidate whose log is at least as up to date, by the last entry's term and then the length";
    Some(Guess::from(format!("{voters} had confirmed the put, and answered its `{kind}` by {vote}")).advising(advice))
}
