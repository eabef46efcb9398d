//! What the messages suggest about replication: where a put got stuck, and what keeps a storm going.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::{RuleInput, interval, list, seconds};
use super::guess::{Claim, Guess};
use super::reading::{Message, REPLY_TIME, Reading, Reign, Role, senders};
use super::standstill::BEFORE_KILL;
use super::trail::Trail;
use super::wrong_value;
use crate::record::exchange::Request;
use leasekv::id::Id;

/// A follower is stuck if it refuses this many messages in a row.
const MIN_REFUSALS: usize = 10;
/// A leader that sends again within this time of a reply is answering that reply.
const AT_ONCE: Duration = Duration::from_millis(2);
/// At most this many leaders are checked for a missing put.
const MAX_REIGNS: usize = 4;

/// Explains why the leader that got `put` from its client did not acknowledge it.
pub(super) fn why_stuck(input: &RuleInput<'_>, reading: &Reading<'_>, put: &Request) -> Option<Guess> {
    let (time, leader) = put.received?;
    let reign = reading.reign_of(leader, time)?;
    let number = put.number;
    let got = format!("the leader {leader} got put #{number} at {}", seconds(time));
    let later = reading.during(time, Duration::MAX);
    let sent: Vec<&Message<'_>> = later.iter().filter(|it| it.from == leader && it.carries(put)).collect();
    let deliveries = reading.deliveries(put, Duration::MAX);
    let replies = deliveries.iter().filter_map(|(_, reply)| *reply);
    let replies: Vec<&Message<'_>> = replies.filter(|it| it.passed && it.to == leader).collect();
    let has_majority = !replies.is_empty() && replies.len() + 1 >= reading.majority;
    let confirmed: Vec<&Message<'_>> = replies.iter().copied().filter(|it| it.confirms()).collect();
    let replied = |replies: &[&Message<'_>]| {
        let who = list(&senders(replies.iter().copied()));
        format!("{got}, and {who} replied to its `{}` by {}", deliveries[0].0.kind, replies[0].quoted())
    };
    let trail = Trail::new(reading, put, Duration::MAX);
    // Where logs disagree about the put's place, replies and commit indices say nothing about it.
    if trail.is_moved {
        return None;
    }
    if let Some(why) = trail.committed().is_none().then(|| not_stored(input, &trail)).flatten() {
        return Some(why.after(&format!("{got}; ")));
    }
    if has_majority && confirmed.len() + 1 >= reading.majority && !confirmed.is_empty() {
        let went = trail.index().and(trail.summary()).map_or_else(String::new, |it| format!("; {it}"));
        let is_committed = trail.committed().is_some_and(|(commit, _)| commit.from == leader);
        let advice = match is_committed {
            true => "a leader must answer the client of each put that it commits",
            false => advice_on_commits(input, reading, reign, time),
        };
        let who = replied(&confirmed);
        let text =
            format!("{who}, which makes a majority with the leader, but {leader} never acknowledged the put{went}");
        let claims = Vec::from_iter(is_committed.then_some(Claim::CommitUnanswered));
        return Some(Guess { claims, ..text.into() }.advising(advice));
    }
    if let Some(why) = endless_refusals(reading, leader, time) {
        return Some(why.after(&format!("{got}; ")));
    }
    if has_majority {
        // A reply with a higher term says nothing about the logs.
        if replies.iter().any(|it| has_higher_term(it, reign)) {
            return None;
        }
        return Some(format!(
            "{}, but {leader} never acknowledged the put. The replies do not show whether they accept it. If they do: {}. If \
             not, the leader must go back in its log, and send the missing entries",
            replied(&replies),
            advice_on_commits(input, reading, reign, time),
        ).into());
    }
    let Some(first) = sent.first() else {
        let is_proven = reign.until >= time && (reading.shows_puts() || input.observed.last_put.is_none());
        return is_proven.then(|| format!("{got}, and none of its messages to other replicas shows that put").into());
    };
    let kind = &first.kind;
    let arrived = sent.iter().find(|it| it.passed);
    // Followers need not answer a leader whose term is over, and it need not send them anything again.
    let is_current = !is_deposed(reading, reign, arrived.unwrap_or(first).time + REPLY_TIME);
    if !later.iter().any(|it| it.to == leader && it.role == Role::Other) && arrived.is_some() {
        let why = reading
            .sent_to_itself(first)
            .or_else(|| is_current.then(|| "followers must confirm entries".to_owned()))?;
        return Some(format!("{got}, and sent it on, but nobody answered its `{kind}`: {why}").into());
    }
    let reached = |to: Id| sent.iter().any(|it| it.to == to && it.passed);
    let lost = sent.iter().rfind(|it| !reached(it.to) && !input.was_down(it.to, Duration::MAX))?;
    let mut after = later.iter().filter(|it| it.time > lost.time && it.role == Role::Leads);
    (is_current && after.any(|it| (it.from, it.to, it.passed) == (leader, lost.to, true))).then(|| {
        format!(
            "{got}; its `{kind}` with that put did not reach {} at {}, and its later messages did not have the put: \
             entries that are not confirmed must be sent again",
            lost.to,
            seconds(lost.time),
        )
        .into()
    })
}

fn has_higher_term(message: &Message<'_>, reign: &Reign) -> bool {
    reign.term.is_some() && message.term > reign.term
}

/// Whether any replica had a higher term than `reign` by `time`, or its leader went on after such a term reached it.
fn is_deposed(reading: &Reading<'_>, reign: &Reign, time: Duration) -> bool {
    let mut higher = reading.messages.iter().filter(|it| has_higher_term(it, reign));
    higher.any(|it| it.time <= time || it.passed && it.to == reign.leader && it.time + REPLY_TIME < reign.until)
}

/// Explains why a put did not get into the followers' logs, if the fault is not in which entries were sent.
pub(super) fn not_stored(input: &RuleInput<'_>, trail: &Trail<'_>) -> Option<Guess> {
    let mut steady = input.observed.replicas.iter().filter(|it| it.started.is_zero());
    let uncarried = trail.uncarried().filter(|_| trail.is_never_shown()).map(|it| Claim::NotReplicated.says(it));
    uncarried.or_else(|| steady.find_map(|it| trail.unkept(it.id)))
}

/// Advises the leader of `reign`, which got a put at `time`, and did not acknowledge it although a majority had it.
///
/// It is said to wait for the dead only if it committed puts until a follower died, and none afterwards. A leader that
/// has never committed a put may be stuck for other reasons, such as an entry of its predecessor's term.
fn advice_on_commits(input: &RuleInput<'_>, reading: &Reading<'_>, reign: &Reign, time: Duration) -> &'static str {
    let (leader, acknowledged) = (reign.leader, input.observed.last_put.unwrap_or_default());
    let mut oks = reading.requests.iter().filter(|it| it.value.is_some()).filter_map(|it| it.ok);
    let has_committed = oks.any(|(time, by)| by == leader && time >= reign.since);
    let stuck = reading.requests.iter().find(|it| it.value.is_some() && it.time > acknowledged);
    let latest = stuck.map_or(Duration::MAX, |it| it.time + BEFORE_KILL).min(time + AT_ONCE);
    let mut dead = input.observed.replicas.iter().filter(|it| it.id != leader).filter_map(|it| it.down_since());
    match has_committed && dead.any(|since| since <= latest && acknowledged <= since + AT_ONCE) {
        true => "commit and acknowledge a put when a majority has it, without waiting for dead replicas",
        false => "a put that a majority has must be committed, and its client answered",
    }
}

/// Describes a follower whose last replies to `leader` after `since` were all refusals.
fn endless_refusals(reading: &Reading<'_>, leader: Id, since: Duration) -> Option<Guess> {
    let mut refusals: BTreeMap<Id, Vec<&Message<'_>>> = BTreeMap::new();
    let later = reading.during(since, Duration::MAX);
    for reply in later.iter().filter(|it| it.to == leader && it.role == Role::Other) {
        let row = refusals.entry(reply.from).or_default();
        match reply.refuses() {
            true => row.push(reply),
            false => row.clear(),
        }
    }
    let row = refusals.values().max_by_key(|it| it.len()).filter(|it| it.len() >= MIN_REFUSALS)?;
    let (first, last) = (row[0], row[row.len() - 1]);
    let mut sent = reading.during(first.time, last.time).iter();
    let refused = sent.rfind(|it| (it.from, it.to, it.role) == (leader, last.from, Role::Leads))?;
    // After a leader that lacked a committed entry, the logs may be beyond repair.
    let reigns = reading.reigns.iter().rev().filter(|it| it.since <= first.time);
    let lacking = reigns.take(MAX_REIGNS).find_map(|reign| {
        let mut acknowledged = reading.requests.iter().filter(|it| it.value.is_some());
        let put = acknowledged.rfind(|it| it.ok.is_some_and(|(time, _)| time < reign.since))?;
        wrong_value::led_without(reading, put, reign)
    });
    let advice = match (last.term > refused.term && refused.term.is_some(), lacking) {
        (true, _) => Claim::IgnoresHigherTerm
            .says("the refusals have a higher term, and a leader that sees a higher term must step down".to_owned()),
        (false, Some(why)) => why,
        (false, None) => Guess::from(
            "the logs never came to match. After a refusal the leader must go back in its log (the next index), and \
             the missing entries must be sent again; the follower must accept them where the previous entry matches"
                .to_owned(),
        ),
    };
    Some(advice.after(&format!(
        "from {} on, {} refused `{}` of {leader} {} times in a row ({}): ",
        seconds(first.time),
        last.from,
        refused.kind,
        row.len(),
        last.quoted(),
    )))
}

/// Explains what the last leader did in a storm, if it sent much of it.
pub(super) fn why_storm(input: &RuleInput<'_>, reading: &Reading<'_>, recent: &[Message<'_>]) -> Option<Guess> {
    let mut links: BTreeMap<(Id, Id), Vec<&Message<'_>>> = BTreeMap::new();
    for message in recent.iter().filter(|it| it.role == Role::Leads) {
        links.entry((message.from, message.to)).or_default().push(message);
    }
    let (&(leader, follower), sent) = links.iter().max_by_key(|(_, sent)| sent.len())?;
    let puts = reading.requests.iter().filter(|it| it.value.is_some() && it.received.is_some_and(|it| it.1 == leader));
    if MIN_REFUSALS * recent.iter().filter(|it| it.refuses()).count() > recent.len()
        && let Some(why) = puts
            .clone()
            .take(1)
            .chain(puts.rev().take(MAX_REIGNS))
            .find_map(|put| not_stored(input, &Trail::new(reading, put, Duration::MAX)))
    {
        return Some(why);
    }
    if let Some(refusals) = endless_refusals(reading, leader, Duration::ZERO) {
        return Some(refusals);
    }
    if sent.len() < MIN_REFUSALS || 20 * sent.len() < recent.len() {
        return None;
    }
    let last = sent[sent.len() - 1];
    let mut gaps: Vec<Duration> = sent.windows(2).map(|it| it[1].time.saturating_sub(it[0].time)).collect();
    gaps.sort_unstable();
    let gap = gaps[gaps.len() / 2];
    let repeated = sent.windows(2).filter(|it| it[0].text == it[1].text).count();
    let (count, span) = (sent.len(), interval(last.time.saturating_sub(sent[0].time)));
    let seen = format!("in the end, {leader} sent {follower} {count} `{}` within {span}", last.kind);
    Some(Guess::from(match 2 * repeated > sent.len() {
        true if gap < AT_ONCE => format!(
            "{seen}, mostly the same message: send heartbeats by a timer, and answer a reply only if entries are missing"
        ),
        true => format!("{seen}, mostly the same message: heartbeats this frequent use up the limit"),
        false => seen,
    }))
}
