//! Finds the breaches of Raft's rules about terms and votes that the messages suggest, with their times and replicas.
//!
//! A breach explains a failure only if it belongs to it. Otherwise it is a hint.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::cause::{RuleInput, list, seconds};
use super::elections::votes_for;
use super::fields::has_part;
use super::guess::{Claim, Guess};
use super::reading::{Election, Message, Reading, Reign, Role, in_term, senders};
use leasekv::id::Id;

/// A leader has ignored a higher term if it goes on for this long.
pub(super) const STEP_DOWN_TIME: Duration = Duration::from_millis(300);
/// The votes of an election, and the replies to the winner's first messages, arrive within this time.
const VOTING_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A candidate led before it had a majority, but then got one.
    LedEarly,
    /// A candidate led without a majority of votes. A majority may have followed it nevertheless.
    Unelected {
        is_followed: bool,
    },
    SameTerm,
    IgnoredTerm,
    FollowedOldTerm,
}

#[derive(Debug)]
pub(super) struct Breach {
    pub rule: Rule,
    pub guess: Guess,
    /// The time in which it was in effect.
    pub since: Duration,
    until: Duration,
    replicas: [Id; 2],
}

impl Breach {
    /// Whether it can have done harm at some time from `since` to `until`, and involves one of `replicas`.
    pub(super) fn concerns(&self, since: Duration, until: Duration, replicas: &[Id]) -> bool {
        let is_involved = self.replicas.iter().any(|it| replicas.contains(it));
        self.rule != Rule::LedEarly && is_involved && self.since <= until && since <= self.until
    }

    /// Whether it can keep a cluster from working. One leader that a majority follows does not, however it was elected.
    pub(super) fn obstructs(&self) -> bool {
        !matches!(self.rule, Rule::LedEarly | Rule::Unelected { is_followed: true })
    }
}

/// Finds all breaches. Those of leaders come first.
pub(super) fn find(input: &RuleInput<'_>, reading: &Reading<'_>) -> Vec<Breach> {
    let (mut found, mut of_term) = (Vec::new(), BTreeMap::new());
    for reign in &reading.reigns {
        let rival = reign.term.and_then(|term| of_term.insert(term, reign));
        found.extend(without_majority(reading, reign));
        found.extend(rival.filter(|it| it.leader != reign.leader).map(|it| same_term(reading, it, reign)));
    }
    found.extend(reading.reigns.iter().filter_map(|reign| ignores_term(reading, reign)));
    found.extend(follows_old_term(input, reading));
    found
}

pub(super) fn without_majority(reading: &Reading<'_>, reign: &Reign) -> Option<Breach> {
    let election = &reading.elections[reign.election?];
    let voters = senders(reading.answers(election).into_iter().filter(|it| it.passed && !it.refuses()));
    if voters.len() + 1 >= reading.majority {
        return None;
    }
    let votes = match voters[..] {
        [] => "no vote but its own".to_owned(),
        _ => format!("only its own vote and that of {}", list(&voters)),
    };
    let refusal = reading.answers(election).into_iter().find(|it| it.passed && it.refuses());
    let refusal = refusal.map_or_else(String::new, |it| format!(" ({} sent {})", it.from, it.quoted()));
    let text = format!(
        "{} began to lead{} at {} with {votes} for its `{}`{refusal}",
        reign.leader,
        in_term(reign.term),
        seconds(reign.since),
        reading.request_kind(election),
    );
    let advice =
        format!("a leader needs a majority, the granted votes of {} different replicas in that term", reading.majority);
    let rule = outcome(reading, election, reign);
    let guess = Claim::Unelected.says(text).claiming(Claim::Led(reign.leader)).advising(&advice);
    Some(Breach { rule, guess, since: reign.since, until: reign.until, replicas: [reign.leader; 2] })
}

/// Finds out how the others took a leader that had not waited for a majority.
fn outcome(reading: &Reading<'_>, election: &Election, reign: &Reign) -> Rule {
    let end = (reign.since + VOTING_TIME).min(reign.until + STEP_DOWN_TIME);
    let mut replies: BTreeMap<Id, Vec<&Message<'_>>> = BTreeMap::new();
    for it in reading.during(election.time, end) {
        if (it.to, it.role) == (reign.leader, Role::Other) && (it.term.is_none() || it.term == reign.term) {
            replies.entry(it.from).or_default().push(it);
        }
    }
    // Some voters refuse by silence, so a first reply may already answer the leader's entries.
    let voted = replies.values().filter(|all| {
        let is_vote = has_part(&all[0].quoted(), &["vot", "ballot", "elect", "grant"])
            || all.get(1).is_some_and(|next| next.kind != all[0].kind && !next.refuses());
        is_vote && !all[0].refuses()
    });
    let followed = replies.values().filter(|all| all.iter().any(|it| it.time >= reign.since && !it.refuses()));
    match voted.count() + 1 >= reading.majority {
        true => Rule::LedEarly,
        false => Rule::Unelected { is_followed: followed.count() + 1 >= reading.majority },
    }
}

fn same_term(reading: &Reading<'_>, first: &Reign, second: &Reign) -> Breach {
    let seen = format!(
        "there were two leaders{}, {} from {} and {} from {}",
        in_term(first.term),
        first.leader,
        seconds(first.since),
        second.leader,
        seconds(second.since),
    );
    let mut voters = senders(votes_for(reading, first));
    voters.push(first.leader);
    let mut votes = votes_for(reading, second).into_iter();
    let term_before = reading.reign_of(second.leader, first.since).filter(|it| it.term < second.term);
    let text = match votes.find(|it| voters.contains(&it.from)) {
        Some(vote) => format!(
            "{seen}; {} voted for both ({}): a replica votes only once in a term, and each election needs a new term",
            vote.from,
            vote.quoted()
        ),
        None if second.election.is_none() && term_before.is_some() => format!(
            "{seen}; {} took over the higher term without an election: a leader that sees a higher term must step down",
            second.leader
        ),
        None => format!("{seen}: a term has at most one leader"),
    };
    let replicas = [first.leader, second.leader];
    Breach {
        rule: Rule::SameTerm,
        guess: Claim::TwoLeadersInTerm.says(text),
        since: second.since,
        until: first.until.min(second.until).max(second.since),
        replicas,
    }
}

/// Describes a leader that went on in its term after it was told of a higher one.
pub(super) fn ignores_term(reading: &Reading<'_>, reign: &Reign) -> Option<Breach> {
    let term = reign.term?;
    let mut sent = reading.during(reign.since, reign.until).iter();
    let told = sent.find(|it| it.passed && it.to == reign.leader && it.role != Role::Asks && it.term > Some(term))?;
    let next = sent.find(|it| it.from == reign.leader && it.role == Role::Leads)?;
    (reign.until >= next.time + STEP_DOWN_TIME).then(|| {
        let text = format!(
            "{} sent {} `{}`{} at {}, but {} led term {term} until {}",
            told.from,
            reign.leader,
            told.kind,
            in_term(told.term),
            seconds(told.time),
            reign.leader,
            seconds(reign.until),
        );
        Breach {
            rule: Rule::IgnoredTerm,
            guess: Claim::IgnoresHigherTerm.says(text).advising("a leader that sees a higher term must step down"),
            since: told.time,
            until: reign.until,
            replicas: [reign.leader; 2],
        }
    })
}

/// Describes followers that said yes to the leader of a term that they knew to be over.
fn follows_old_term(input: &RuleInput<'_>, reading: &Reading<'_>) -> Vec<Breach> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let (mut highest, mut leads) = (BTreeMap::<Id, i64>::new(), BTreeMap::<Id, &Message<'_>>::new());
    for message in &reading.messages {
        let Message { from, to, .. } = *message;
        if let (Some(&known), Some(old)) = (highest.get(&from), leads.get(&to))
            && (message.role, message.agrees) == (Role::Other, Some(true))
            && old.term.is_some_and(|term| term < known)
            && !input.was_down(from, message.time)
            && seen.insert((from, to, old.term, message.time.as_secs()))
        {
            let text = format!(
                "{from} had reached term {known}, but at {} it answered `{}` of {to}{} by {}",
                seconds(message.time),
                old.kind,
                in_term(old.term),
                message.quoted(),
            );
            let (since, replicas) = (message.time, [from, to]);
            found.push(Breach {
                rule: Rule::FollowedOldTerm,
                guess: Claim::FollowsOldTerm.says(text).advising("a message of an older term must be rejected"),
                since,
                until: since,
                replicas,
            });
        }
        match message.role {
            Role::Leads => leads.insert(from, message),
            _ => leads.remove(&from),
        };
        if let Some(term) = message.term.filter(|_| message.role != Role::Asks) {
            highest.entry(from).and_modify(|it| *it = term.max(*it)).or_insert(term);
        }
    }
    found
}
