//! What the messages suggest about elections: why nobody leads, and why leaders change.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::{RuleInput, interval, list, milliseconds, plural, seconds};
use super::guess::{Claim, Guess};
use super::reading::{Election, Message, Reading, Reign, Role, in_term, senders};
use leasekv::id::Id;

/// Candidates that ask within this time of each other have timed out together.
const TOGETHER: Duration = Duration::from_millis(25);
/// A candidate has given up if nobody asks for votes for this long.
const RETRY_TIME: Duration = Duration::from_secs(3);
/// No usual election timeout is shorter than this.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Elections against a living leader are reported if there are this many.
const MIN_NEEDLESS: usize = 5;

/// Says that no replica has become the leader after `since`, and why. `old` is the leader before that time.
///
/// Returns `None` if some replica acts as a leader in a way that is not understood.
pub(super) fn nobody_leads(
    input: &RuleInput<'_>,
    reading: &Reading<'_>,
    since: Duration,
    old: Option<Id>,
) -> Option<Guess> {
    let claims = reading.during(since, Duration::MAX).iter().filter(|it| it.names_itself && Some(it.from) != old);
    let (asking, other): (Vec<_>, Vec<_>) = claims.partition(|it| matches!(it.role, Role::Asks | Role::Polls));
    // A candidate that names itself does so in its replies to rivals, too.
    let is_unknown = asking.is_empty() && other.len() >= 2 * input.config.replicas;
    if is_unknown || old.is_none() && input.evidence.any_put_acknowledged {
        return None;
    }
    let is_named = old.is_none() && input.observed.redirects.keys().any(|(_, to)| !to.is_unknown());
    let who = if old.is_some() { "no other replica" } else { "no replica" };
    let what = match asking.is_empty() && other.is_empty() && !is_named {
        true => "has claimed the leadership",
        false => "has sent heartbeats as a leader",
    };
    Some(why_no_leader(input, reading, since).after(&format!("{who} {what}; ")))
}

/// Explains why nobody became the leader after `since`.
pub(super) fn why_no_leader(input: &RuleInput<'_>, reading: &Reading<'_>, since: Duration) -> Guess {
    let sent = reading.during(since, Duration::MAX);
    let elections = elections_since(reading, since);
    let Some(last) = elections.last() else {
        let start = "a follower that hears from no leader must start an election when its timeout ends";
        if let Some(poll) = sent.iter().find(|it| it.role == Role::Polls) {
            let (from, kind, time) = (poll.from, &poll.kind, seconds(poll.time));
            return format!("{from} sent `{kind}` at {time}, but no pre-vote was followed by a request for votes")
                .into();
        }
        let after = if since.is_zero() { String::new() } else { format!(" after {}", seconds(since)) };
        return match sent.len() as u64 {
            0 => format!("nobody sent anything to another replica{after}: {start}"),
            count if reading.elections.is_empty() => format!("they sent {}{after}", plural(count, "message")),
            _ => format!("nobody asked for votes{after}: {start}"),
        }
        .into();
    };
    let kind = reading.request_kind(last);
    if let Some(why) = impatient(reading, since) {
        return why;
    }
    let votes = |election: &Election| {
        reading.answers(election).into_iter().filter(|it| it.grants(election.term)).collect::<Vec<_>>()
    };
    // A candidate that is killed, or hears of a higher term, may never get to count its votes.
    let had_time = |it: &Election| {
        let mut next = reading.during(it.time, it.time + TOGETHER).iter();
        !input.was_down(it.candidate, it.time + TOGETHER)
            && !next.any(|other| other.passed && other.to == it.candidate && it.term.is_some() && other.term > it.term)
    };
    let has_majority = |it: &&&Election| !votes(it).is_empty() && senders(votes(it)).len() + 1 >= reading.majority;
    if let Some(won) = elections.iter().filter(has_majority).find(|it| had_time(it)) {
        let votes = votes(won);
        let later = reading.during(won.time, Duration::MAX).iter();
        let own = later.filter(|it| it.from == won.candidate && it.role == Role::Other && it.term == won.term);
        let own: Vec<&Message<'_>> = own.filter(|it| it.kind != votes[0].kind).collect();
        if own.len() >= 2 * input.config.replicas {
            return format!(
                "{} got a majority for its `{kind}` at {}, and then sent `{}`, but did not name itself in it: the key \
                 `leader` of each message must hold the leader's ID, and FFFF only while none is known",
                won.candidate,
                seconds(won.time),
                own[0].kind,
            )
            .into();
        }
        let advice = format!(
            "a candidate must count the votes, its own included, lead once it has {} of {}, and then send a heartbeat at once",
            reading.majority, input.config.replicas,
        );
        return Guess::from(format!(
            "{} sent `{kind}`{} at {}, got answers from a majority ({} from {}), and did not lead",
            won.candidate,
            in_term(won.term),
            seconds(won.time),
            votes[0].quoted(),
            list(&senders(votes.iter().copied())),
        ))
        .advising(&advice);
    }
    let asked: Vec<&Message<'_>> = sent.iter().filter(|it| it.role == Role::Asks).collect();
    let answers: Vec<&Message<'_>> = elections.iter().flat_map(|it| reading.answers(it)).collect();
    let delivered = asked.iter().filter(|it| it.passed).count();
    if delivered == 0 {
        return format!("no `{kind}` reached a living replica").into();
    }
    if let Some(why) = reading.sent_to_itself(asked[0]).filter(|_| answers.is_empty()) {
        return format!("nobody answered `{kind}`, of which {delivered} were delivered: {why}").into();
    }
    let outdated = |election: &Election| {
        let mut answers = reading.answers(election).into_iter();
        answers.find(|it| !it.refuses() && it.term.is_some() && it.term < election.term)
    };
    let outdated: Vec<_> = elections.iter().filter_map(|it| Some((it, outdated(it)?))).collect();
    if 2 * outdated.len() > elections.len() {
        let (election, answer) = outdated[0];
        return Guess::from(format!(
            "{} sent `{kind}`{} at {}, and {} answered by `{}`{}, as in most elections",
            election.candidate,
            in_term(election.term),
            seconds(election.time),
            answer.from,
            answer.kind,
            in_term(answer.term),
        ))
        .advising("a voter must take over the candidate's term, and send its vote with that term");
    }
    let is_unclear = answers.iter().any(|it| it.is_unclear()) || elections.iter().any(|it| has_majority(&it));
    let seen = match answers.iter().find(|it| it.refuses()) {
        _ if is_unclear => format!("{delivered} `{kind}` got {}", plural(answers.len() as u64, "answer")),
        _ if answers.is_empty() => format!("nobody answered `{kind}`, of which {delivered} were delivered"),
        Some(refusal) => format!(
            "no `{kind}` won a majority of votes: {} of {} answers were refusals ({})",
            answers.iter().filter(|it| it.refuses()).count(),
            answers.len(),
            refusal.quoted(),
        ),
        None => {
            format!("no `{kind}` won a majority of votes: {delivered} got {}", plural(answers.len() as u64, "answer"))
        }
    };
    // Votes are split if so many stand at once that the others are too few for a majority.
    let living = input.observed.replicas.iter().filter(|it| it.is_alive()).count();
    let is_split = |it: &&&Election| {
        let near = reading.during(it.time.saturating_sub(TOGETHER), it.time + TOGETHER);
        let rivals = senders(near.iter().filter(|other| other.role == Role::Asks && other.term == it.term)).len();
        rivals > 1 && living + 1 < rivals + reading.majority
    };
    let split = elections.iter().filter(is_split).count();
    let old_term = reading.reigns.iter().filter(|it| it.since < since).filter_map(|it| it.term).max();
    let repeats = elections.iter().any(|it| it.requests.len() >= 3 * input.config.replicas);
    let last_asked = asked.last().map_or(last.time, |it| it.time);
    let advice = match last.term {
        Some(term) if Some(term) <= old_term || repeats && elections.iter().all(|it| it.term == last.term) => {
            Some(format!("every candidate stayed in term {term}: each election needs a new term"))
        }
        _ if input.duration > last_asked + RETRY_TIME => Some(format!(
            "nobody asked again after {}: a candidate that does not win must start a new election after a timeout",
            seconds(last_asked)
        )),
        _ if 2 * split > elections.len() => Some(format!(
            "in {split} of {} attempts the candidates asked at the same moment, and split the votes: draw each \
             election timeout at random",
            elections.len()
        )),
        _ if answers.iter().all(|it| it.refuses()) && (!answers.is_empty() || old_term.is_some()) => Some(
            "a replica has a new vote in each new term, and must grant it if the candidate's log is at least as up \
             to date as its own"
                .to_owned(),
        ),
        _ => None,
    };
    match advice {
        Some(advice) => Guess { text: format!("{seen}; {advice}"), gist: Some(advice), ..Guess::default() },
        None => seen.into(),
    }
}

fn elections_since<'a>(reading: &'a Reading<'a>, since: Duration) -> Vec<&'a Election> {
    let is_recent = |it: &&Election| it.requests.last().is_some_and(|&at| reading.messages[at].time >= since);
    reading.elections.iter().filter(is_recent).collect()
}

/// Describes candidates that start their next election before the votes can arrive, if most elections after `since`
/// end so.
pub(super) fn impatient(reading: &Reading<'_>, since: Duration) -> Option<Guess> {
    let elections = elections_since(reading, since);
    let mut last = BTreeMap::new();
    let pairs = elections.iter().filter_map(|next| Some((last.insert(next.candidate, next)?, next)));
    let hasty: Vec<_> = pairs.filter(|(first, next)| next.time < first.time + TOGETHER).collect();
    let (first, next) = hasty.first().filter(|_| 2 * hasty.len() > elections.len())?;
    Some(
        Claim::ImpatientCandidates
            .says(format!(
                "{} sent `{}`{} at {}, and asked again{} {} later, as in most elections",
                first.candidate,
                reading.request_kind(first),
                in_term(first.term),
                seconds(first.time),
                in_term(next.term),
                interval(next.time.saturating_sub(first.time)),
            ))
            .advising("a candidate must reset its timer when it starts an election, and wait for the votes"),
    )
}

/// Describes elections that were started although the leader's last message had arrived, if there were many after
/// `since`.
pub(super) fn needless(input: &RuleInput<'_>, reading: &Reading<'_>, since: Duration) -> Option<Guess> {
    let mut found = Vec::new();
    for reign in &reading.reigns {
        let later = &reading.elections[reading.elections.partition_point(|it| it.time <= reign.since)..];
        let Some(election) = later
            .iter()
            .take(input.config.replicas)
            .find(|it| it.term.is_none() || it.term > reign.term)
            .filter(|it| it.time >= since)
        else {
            continue;
        };
        let mut sent = reading.during(reign.since, election.time).iter();
        let own = election.candidate == reign.leader;
        let last =
            sent.rfind(|it| it.role == Role::Leads && it.from == reign.leader && (own || it.to == election.candidate));
        if let Some(last) = last.filter(|it| it.passed && !input.was_down(reign.leader, election.time)) {
            found.push((election.time.saturating_sub(last.time), election, last));
        }
    }
    if found.len() < MIN_NEEDLESS {
        return None;
    }
    found.sort_by_key(|it| it.0);
    let (gap, election, last) = found[found.len() / 2];
    let (leader, kind, candidate) = (last.from, &last.kind, election.candidate);
    let what = match gap < MIN_TIMEOUT {
        _ if candidate == leader => {
            "though it was the leader itself, and nobody had a higher term: a leader has no election timeout, and \
             steps down only for a higher term"
                .to_owned()
        }
        true => format!(
            "only {} after it was sent `{kind}` by the leader {leader}: each heartbeat must reset the election timer, \
             and the timeout must be several heartbeats long",
            milliseconds(gap)
        ),
        false => format!(
            "after the leader {leader} had sent it no `{kind}` for {}: heartbeats must come well within the election \
             timeout",
            milliseconds(gap)
        ),
    };
    Some(Claim::NeedlessElections.says(format!(
        "{} elections were started against a living leader; {candidate} sent `{}` at {}, {what}",
        found.len(),
        reading.request_kind(election),
        seconds(election.time),
    )))
}

/// The answers that read as votes for the leader of `reign`.
pub(super) fn votes_for<'a>(reading: &'a Reading<'a>, reign: &Reign) -> Vec<&'a Message<'a>> {
    let election = reign.election.map(|at| &reading.elections[at]);
    election.iter().flat_map(|it| reading.answers(it).into_iter().filter(|answer| answer.grants(it.term))).collect()
}
