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
    /// The faults that happened in the run.
    pub faults: Vec<Fault>,
    /// The simulator's messages to the user, including those about faults.
    pub notes: Vec<Note>,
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
    /// Records a leader change. If the list is full, the change is only counted.
    pub fn note_leader(&mut self, time: Duration, leader: Id) {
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
