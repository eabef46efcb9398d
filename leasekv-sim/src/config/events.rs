//! Events: faults at a fixed time, and their form in config files.

use std::time::Duration;

use serde_json::Value;

use super::section::Section;
use crate::fault::{KillMode, PlannedFault, Sides, Who};
use crate::protocol::roster::Roster;
use leasekv::id::Id;

const MAX_EVENTS: usize = 1_000;
/// The upper limit for an event's `time`, in seconds. Events after the end of the run are allowed, but never happen.
const LATEST_EVENT: f64 = 1e9;

/// The valid event types, as listed in error messages. The first five come from the CS 3700 course's simulator; the
/// rest are extensions.
const TYPES: &str = "one of kill_leader, kill_non_leader, part_easy, part_hard, part_end, isolate_leader, split, cut, \
    pause, resume, crash, restart, power_loss, wipe";

/// A fault at a fixed time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedEvent {
    /// The time of the event, counted from when clients start sending requests (after the config's `start_wait`).
    pub time: Duration,
    /// The event's `type` in the config file.
    pub name: String,
    /// The fault that the event causes.
    pub kind: PlannedFault,
    /// How long a killed or paused replica stays down. `None` if this event does not bring a replica back.
    pub duration: Option<Duration>,
}

impl PlannedEvent {
    /// Whether the event restarts replicas.
    pub(crate) fn restarts(&self) -> bool {
        matches!(self.kind, PlannedFault::Kill { .. }) && self.duration.is_some()
    }
}

/// Reads the events of a config, and sorts them by time.
pub(super) fn read(top: &Section<'_>, roster: Roster) -> Result<Vec<PlannedEvent>, String> {
    let allowed = format!("a list of at most {MAX_EVENTS} events {{\"type\", \"time\"}}");
    let list = top.optional("events", &allowed, |value| value.as_array().filter(|list| list.len() <= MAX_EVENTS))?;
    let mut events = Vec::new();
    for (index, value) in list.into_iter().flatten().enumerate() {
        let key = format!("events[{index}]");
        let Value::Object(map) = value else {
            return Err(top.invalid_value(&key, value, "an event {\"type\", \"time\"}"));
        };
        let path = format!("{key}.");
        let event = Section { file: top.file, path: &path, map };
        let type_name = event.required("type", TYPES, Some)?;
        let kind = kind(&event, type_name, roster)?;
        let duration = match kind {
            PlannedFault::Kill { how, .. } if how != KillMode::Forever => Some(event.seconds("down", None, 0.0)?),
            PlannedFault::Pause { .. } if map.contains_key("duration") => Some(event.seconds("duration", None, 0.0)?),
            _ => None,
        };
        let time = event.number("time", None, 0.0, LATEST_EVENT, "seconds")?;
        events.push(PlannedEvent {
            time: Duration::from_secs_f64(time),
            name: type_name.as_str().unwrap_or_default().to_owned(),
            kind,
            duration,
        });
    }
    events.sort_by_key(|event| event.time);
    Ok(events)
}

/// Parses the fault that an event describes. Rejects JSON fields that do not apply to the event's `type`.
fn kind(event: &Section<'_>, type_name: &Value, roster: Roster) -> Result<PlannedFault, String> {
    let kill = |replica, how| PlannedFault::Kill { replica, how };
    let simple = |kind| event.deny_unknown_keys(&["type", "time"]).map(|()| kind);
    match type_name.as_str() {
        Some("kill_leader") => simple(kill(Who::Leader, KillMode::Forever)),
        Some("kill_non_leader") => simple(kill(Who::NonLeader, KillMode::Forever)),
        Some("part_easy") => simple(PlannedFault::Split(Sides::LeaderInMajority)),
        Some("part_hard") => simple(PlannedFault::Split(Sides::Random)),
        Some("part_end") => simple(PlannedFault::Heal),
        Some("isolate_leader") => simple(PlannedFault::Split(Sides::LeaderAlone)),
        Some("split") => {
            event.deny_unknown_keys(&["type", "time", "sides"])?;
            Ok(PlannedFault::Split(Sides::Listed(sides(event, roster)?)))
        }
        Some("cut") => {
            event.deny_unknown_keys(&["type", "time", "from", "to"])?;
            let (from, to) = (who(event, "from", roster)?, who(event, "to", roster)?);
            if from == to && from != Who::Random {
                return Err(event.invalid_value("to", &event.map["to"], "a replica other than `from`"));
            }
            Ok(PlannedFault::Cut { cut: (from, to) })
        }
        Some("pause") => {
            event.deny_unknown_keys(&["type", "time", "replica", "duration"])?;
            let replica = who(event, "replica", roster)?;
            Ok(PlannedFault::Pause { replica })
        }
        Some(type_ @ ("crash" | "restart" | "wipe")) => {
            event.deny_unknown_keys(&["type", "time", "replica", "down"])?;
            Ok(PlannedFault::Kill {
                how: match type_ {
                    "crash" => KillMode::Crash,
                    "restart" => KillMode::Restart,
                    _ => KillMode::Wipe,
                },
                replica: who(event, "replica", roster)?,
            })
        }
        Some("power_loss") => {
            event.deny_unknown_keys(&["type", "time", "down"])?;
            Ok(kill(Who::All, KillMode::Crash))
        }
        Some("resume") => {
            event.deny_unknown_keys(&["type", "time", "replica"])?;
            let one = event.optional("replica", &ids(roster), |value| replica(value, roster))?;
            Ok(PlannedFault::Resume { replica: one.map_or(Who::All, Who::Replica) })
        }
        _ => Err(event.invalid_value("type", type_name, TYPES)),
    }
}

fn sides(event: &Section<'_>, roster: Roster) -> Result<Vec<Vec<usize>>, String> {
    let allowed = format!("a list of lists of replicas, each named at most once ({})", ids(roster));
    event.required("sides", &allowed, |value| {
        let mut named = vec![false; roster.replicas()];
        let mut sides = Vec::new();
        for list in value.as_array()? {
            let mut side = Vec::new();
            for id in list.as_array()? {
                let index = replica(id, roster)?;
                if std::mem::replace(&mut named[index], true) {
                    return None;
                }
                side.push(index);
            }
            sides.push(side);
        }
        Some(sides).filter(|sides| sides.len() <= roster.replicas())
    })
}

fn who(event: &Section<'_>, key: &str, roster: Roster) -> Result<Who, String> {
    let allowed = format!("\"leader\", \"random\" or {}", ids(roster));
    event.required(key, &allowed, |value| match value.as_str() {
        Some("leader") => Some(Who::Leader),
        Some("random") => Some(Who::Random),
        _ => replica(value, roster).map(Who::Replica),
    })
}

fn replica(value: &Value, roster: Roster) -> Option<usize> {
    roster.replica_index(value.as_str()?.parse::<Id>().ok()?)
}

fn ids(roster: Roster) -> String {
    let (first, last) = (roster.replica(0), roster.replica(roster.replicas() - 1));
    format!("an ID from \"{first}\" to \"{last}\"")
}
