//! The timeline of a run: its leaders, faults and waiting requests over time.
//!
//! A timeline is recorded for every run. To stay small, it leaves out individual network messages.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fault::{FaultKind, KillMode, Partition};
use leasekv::id::Id;

/// The maximum number of leader changes to store; further ones are only counted. Without a limit, replicas that
/// disagree about the leader could add a change with every message.
const MAX_LEADERS: usize = 10_000;
/// The timeline stores at most this many of the simulator's messages to the user. A typical run has a few dozen.
const MAX_NOTES: usize = 1_000;

/// The timeline of a run. Each list is in the order of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timeline {
    /// The changes of leader, as the simulator observed them. Before the first one, no leader is known.
    pub leaders: Vec<Leader>,
    /// The number of leader changes that are missing from `leaders` because the list was full.
    pub leaders_left_out: u64,
    /// When each replica named itself as the leader. Unlike in `leaders`, several can lead at once.
    pub claims: Claims,
    /// The faults that happened in the run.
    pub faults: Vec<Fault>,
    /// The simulator's messages to the user, including those about faults.
    pub notes: Vec<Note>,
    /// The first incorrect messages and values.
    pub incorrect: Vec<Note>,
    /// The first attempts that count as failures.
    pub failures: Vec<Note>,
    /// The request that waited longest for its `ok`.
    pub slowest: Option<Note>,
    /// The start and completion time of each request. The completion time is `None` for an unfinished request.
    pub requests: Vec<(Duration, Option<Duration>)>,
}

/// A leader change, as observed by the simulator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    #[serde(rename = "time_ns", with = "super::time")]
    pub time: Duration,
    /// The new leader, or [`Id::UNKNOWN`] if none is known.
    pub leader: Id,
}

/// Follows which replicas claim to lead, by the `leader` field of their own messages.
///
/// A replica leads from a message in which it names itself until a message to a peer in which it does not. If it falls
/// silent instead, it leads until the next claim of another replica.
///
/// Some programs name themselves without leading, for example in requests for votes. That shows as rival claims of
/// which one is never *backed*: its replica answers no client with `ok`, and no other replica names it. In such a run
/// only the replica that was backed last leads. Without rivals, it shows as a claim that is never backed, although peers
/// send messages meanwhile. Such a claim counts only if the run has no other.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claims {
    /// At most `MAX_LEADERS` series of claims, in the order of their beginnings.
    series: Vec<Series>,
    /// The indices of the series whose replica has not named another leader since.
    open: Vec<usize>,
    /// The replica that was backed last, unless it has named another leader since.
    backed: Option<Id>,
    /// At most `MAX_LEADERS` series of the claims that a replica made while it was `backed`. Only the last can be open.
    of_backed: Vec<Series>,
}

/// Consecutive messages in which a replica names itself.
#[derive(Clone, Debug, PartialEq)]
struct Series {
    leader: Id,
    first: Duration,
    last: Duration,
    end: Option<Duration>,
    is_backed: bool,
    /// Whether a peer has named another leader, or none, during the series.
    is_denied: bool,
}

/// A time in which a living replica claimed to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Reign {
    pub leader: Id,
    #[serde(with = "super::time")]
    pub from: Duration,
    #[serde(with = "super::time")]
    pub to: Duration,
}

impl Claims {
    /// Records that an answer to a client names `leader`. That ends no reign, since a leader may send clients elsewhere.
    pub(crate) fn note_answer(&mut self, time: Duration, sender: Id, leader: Id, is_ok: bool) {
        if leader == sender {
            self.backed = if is_ok { Some(sender) } else { self.backed };
            self.note(time, sender, leader);
        }
        if leader != sender || is_ok {
            self.back(leader);
        }
    }

    fn back(&mut self, leader: Id) {
        if let Some(&at) = self.open.iter().find(|&&at| self.series[at].leader == leader) {
            self.series[at].is_backed = true;
            self.backed = Some(leader);
        }
    }

    /// Records that a message of `sender` to a peer names `leader`, whether or not the message arrives.
    pub(crate) fn note(&mut self, time: Duration, sender: Id, leader: Id) {
        let own = self.open.iter().position(|&at| self.series[at].leader == sender);
        if leader != sender {
            self.backed.take_if(|it| *it == sender);
            if let Some(series) = self.of_backed.last_mut().filter(|it| it.leader == sender) {
                series.end.get_or_insert(time);
            }
            self.back(leader);
            for &at in &self.open {
                let series = &mut self.series[at];
                series.is_denied |= series.end.is_none() && ![sender, leader].contains(&series.leader);
            }
            if let Some(own) = own {
                self.series[self.open.swap_remove(own)].end.get_or_insert(time);
            }
            return;
        }
        for &at in &self.open {
            let series = &mut self.series[at];
            if series.leader == sender {
                (series.last, series.end) = (time, None);
            } else {
                series.end.get_or_insert(time);
            }
        }
        let new = Series { leader, first: time, last: time, end: None, is_backed: false, is_denied: false };
        if own.is_none() && self.series.len() < MAX_LEADERS {
            self.open.push(self.series.len());
            self.series.push(new.clone());
        }
        if self.backed == Some(sender) {
            match self.of_backed.last_mut().filter(|it| it.end.is_none()) {
                Some(series) if series.leader == sender => return series.last = time,
                Some(series) => series.end = Some(time),
                None => {}
            }
            if self.of_backed.len() < MAX_LEADERS {
                self.of_backed.push(new);
            }
        }
    }

    /// Whether no replica ever named itself.
    pub(crate) fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Whether a series that was never backed overlaps another.
    fn has_empty_claims(&self) -> bool {
        let mut latest = None;
        self.series.iter().enumerate().any(|(at, it)| {
            let overlaps =
                latest >= Some(it.first) || self.series.get(at + 1).is_some_and(|next| next.first <= it.last);
            latest = latest.max(Some(it.last));
            overlaps && !it.is_backed
        })
    }

    /// Returns the reigns of a run that ended at `end`, in the order of their beginnings. A death ends a reign.
    pub(crate) fn reigns(&self, faults: &[Fault], end: Duration) -> Vec<Reign> {
        let mut reigns = Vec::new();
        let series = if self.has_empty_claims() { &self.of_backed } else { &self.series };
        let counts = |it: &&Series| it.is_backed || !it.is_denied || self.series.len() == 1;
        for &Series { leader, first, last, end: until, .. } in series.iter().filter(counts) {
            let until = until.unwrap_or(end).min(end);
            let mut from = Some(first);
            let later = &faults[faults.partition_point(|it| it.time < first)..];
            for fault in later.iter().take_while(|it| it.time < until) {
                match fault.kind {
                    FaultKind::Kill { replica, .. } | FaultKind::Died { replica } if replica == leader => {
                        reigns.extend(from.take().map(|from| Reign { leader, from, to: fault.time }));
                    }
                    FaultKind::Start { replica, .. } if replica == leader && fault.time <= last => {
                        from = Some(fault.time);
                    }
                    _ => {}
                }
            }
            reigns.extend(from.map(|from| Reign { leader, from, to: until }));
        }
        reigns.retain(|it| it.from < it.to);
        reigns.sort_by_key(|it| it.from);
        reigns
    }
}

/// A message from the simulator to the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    #[serde(rename = "time_ns", with = "super::time")]
    pub time: Duration,
    pub text: String,
}

/// A fault that has happened, with its time. It is written to traces and reports in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "RawFault")]
pub struct Fault {
    #[serde(rename = "time_ns", with = "super::time")]
    pub time: Duration,
    #[serde(flatten)]
    pub kind: FaultKind,
    /// Whether the fault has killed the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader: bool,
    /// A description of the fault.
    pub text: String,
}

/// A fault as read from a file, before validation. The conversion to `Fault` checks that the fields needed for its
/// `kind` are present.
#[derive(Deserialize)]
struct RawFault {
    #[serde(with = "super::time")]
    time_ns: Duration,
    kind: String,
    replica: Option<Id>,
    #[serde(default)]
    leader: bool,
    #[serde(default)]
    sides: Vec<Vec<Id>>,
    majority: Option<usize>,
    cut: Option<(Id, Id)>,
    text: String,
}

impl TryFrom<RawFault> for Fault {
    type Error = String;

    fn try_from(keys: RawFault) -> Result<Fault, String> {
        let kind = keys.kind.as_str();
        let replica = keys.replica;
        let replica = replica.ok_or_else(|| format!("a fault `{kind}`, expected a `replica` with it"));
        let kind = match kind {
            "kill" => FaultKind::Kill { replica: replica?, how: KillMode::default() },
            "died" => FaultKind::Died { replica: replica? },
            "start" => FaultKind::Start { replica: replica?, wiped: false },
            "pause" => FaultKind::Pause { replica: replica? },
            "resume" => FaultKind::Resume { replica: replica? },
            "split" => FaultKind::Split(Partition { sides: keys.sides, majority: keys.majority }),
            "cut" => FaultKind::Cut { cut: (keys.cut).ok_or("a fault `cut`, expected `cut` with it: [from, to]")? },
            "heal" => FaultKind::Heal,
            _ => {
                let short: String = kind.chars().take(40).collect();
                return Err(format!(
                    "a fault {short:?}, expected kill, died, start, pause, resume, split, cut or heal"
                ));
            }
        };
        Ok(Fault {
            time: keys.time_ns,
            leader: keys.leader && matches!(kind, FaultKind::Kill { .. }),
            kind,
            text: keys.text,
        })
    }
}

impl Timeline {
    /// The times and descriptions of the first incorrect messages and values.
    pub(crate) fn incorrect(&self) -> impl Iterator<Item = (Duration, &str)> {
        self.incorrect.iter().map(|it| (it.time, &*it.text))
    }

    /// Sets `failures` and `slowest` at the end of a run, and adds them to the notes, beyond [`MAX_NOTES`].
    pub(crate) fn note_requests(&mut self, failures: Vec<Note>, slowest: Option<Note>) {
        let all = failures.iter().map(|it| ("FAILURE", it)).chain(slowest.iter().map(|it| ("SLOWEST", it)));
        self.notes.extend(all.map(|(label, it)| Note { time: it.time, text: format!("{label}: {}", it.text) }));
        self.notes.sort_by_key(|it| it.time);
        (self.failures, self.slowest) = (failures, slowest);
    }

    /// The description of the slowest request; `None` if no request got `ok`.
    pub(crate) fn slowest(&self) -> Option<&str> {
        Some(&self.slowest.as_ref()?.text)
    }

    /// Records a leader change. If the list is full, the change is only counted.
    pub(crate) fn note_leader(&mut self, time: Duration, leader: Id) {
        if self.leaders.len() < MAX_LEADERS {
            self.leaders.push(Leader { time, leader });
        } else {
            self.leaders_left_out += 1;
        }
    }

    /// Records a message from the simulator to the user, unless the list is full.
    pub fn note(&mut self, time: Duration, text: &str) {
        if self.notes.len() < MAX_NOTES {
            self.notes.push(Note { time, text: text.to_owned() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reigns in a run of 20 s, as (leader, from, to). Each message is (second, sender, named leader).
    fn reigns(messages: &[(u64, u16, u16)], faults: &[(u64, FaultKind)]) -> Vec<(Id, u64, u64)> {
        let s = Duration::from_secs;
        let mut claims = Claims::default();
        for &(time, sender, leader) in messages {
            claims.note(s(time), Id(sender), Id(leader));
        }
        let fault = |(time, kind): &(u64, FaultKind)| Fault {
            time: s(*time),
            kind: kind.clone(),
            leader: false,
            text: String::new(),
        };
        let faults: Vec<Fault> = faults.iter().map(fault).collect();
        claims.reigns(&faults, s(20)).iter().map(|it| (it.leader, it.from.as_secs(), it.to.as_secs())).collect()
    }

    #[test]
    fn a_deposed_leader_leads_until_it_names_another() {
        let messages = [(1, 0, 0), (2, 2, 0), (5, 1, 1), (6, 0, 0), (7, 2, 1), (9, 0, 1), (10, 1, 1)];
        assert_eq!(reigns(&messages, &[]), [(Id(0), 1, 9), (Id(1), 5, 20)]);
    }

    #[test]
    fn a_silent_leader_leads_until_its_successor_does() {
        assert_eq!(reigns(&[(1, 0, 0), (5, 1, 1), (9, 0, 1)], &[]), [(Id(0), 1, 5), (Id(1), 5, 20)]);
    }

    #[test]
    fn a_leader_that_redirects_a_client_still_leads() {
        let s = Duration::from_secs;
        let mut claims = Claims::default();
        claims.note_answer(s(1), Id(0), Id(0), true);
        claims.note_answer(s(2), Id(0), Id(1), false);
        assert_eq!(claims.reigns(&[], s(9)), [Reign { leader: Id(0), from: s(1), to: s(9) }]);
    }

    #[test]
    fn replicas_that_only_name_themselves_do_not_lead() {
        let mut messages: Vec<_> = (1..15).map(|time| (time, time as u16 % 5, time as u16 % 5)).collect();
        assert_eq!(reigns(&messages, &[]), []);
        messages.extend([(15, 2, 3), (16, 3, 3), (17, 4, 4)]);
        assert_eq!(reigns(&messages, &[]), [(Id(3), 16, 20)]);
    }

    #[test]
    fn candidates_that_name_themselves_in_turn_do_not_lead() {
        let none = Id::UNKNOWN.0;
        let messages = [(1, 0, 0), (2, 1, 0), (5, 1, 1), (6, 2, none), (8, 2, 2), (9, 1, none)];
        assert_eq!(reigns(&messages, &[]), [(Id(0), 1, 5)]);
        // Followers that never name their leader leave the only claim as it is.
        assert_eq!(reigns(&[(1, 0, 0), (2, 1, none), (3, 0, 0)], &[]), [(Id(0), 1, 20)]);
    }

    #[test]
    fn a_dead_replica_does_not_lead() {
        let kill = FaultKind::Kill { replica: Id(0), how: KillMode::Restart };
        let faults = [(4, kill), (6, FaultKind::Start { replica: Id(0), wiped: false })];
        assert_eq!(reigns(&[(1, 0, 0)], &faults), [(Id(0), 1, 4)]);
        assert_eq!(reigns(&[(1, 0, 0), (7, 0, 0)], &faults), [(Id(0), 1, 4), (Id(0), 6, 20)]);
    }
}
