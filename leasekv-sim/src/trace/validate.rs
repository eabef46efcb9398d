//! Validates the records of a trace, so that the rendering code can rely on their consistency.

use std::collections::HashMap;

use super::record::{Output, Start, State};
use crate::fault::{FaultKind, Partition};
use crate::record::journal::{Fate, Message};
use crate::record::timeline::Fault;
use leasekv::course::state::LogChange;
use leasekv::id::Id;

/// The highest index at which a log may begin after a snapshot. The HTML report uses JavaScript, which would round very
/// large integers.
const MAX_INDEX: u64 = 1 << 32;

/// The length of each replica's log, according to that replica's state reports.
#[derive(Debug, Default)]
pub(crate) struct LogLengths(HashMap<Id, u64>);

impl LogLengths {
    /// Starts with a log length of 0 for each replica.
    pub(crate) fn new(replicas: impl IntoIterator<Item = Id>) -> LogLengths {
        LogLengths(replicas.into_iter().map(|id| (id, 0)).collect())
    }

    /// Validates a replica's state report. If the report is valid, records the new length of the replica's log.
    ///
    /// # Errors
    ///
    /// A description of the problem and of what was expected.
    pub(crate) fn apply(&mut self, state: &State) -> Result<(), String> {
        let Some(length) = self.0.get_mut(&state.replica) else {
            return Err(unknown("replica", state.replica));
        };
        if let Some(LogChange { from, entries, covered }) = &state.change.log {
            // New entries must not leave a gap in the log, unless a snapshot covers the gap.
            let follows_snapshot = covered.is_some() && (1..=MAX_INDEX).contains(from);
            if !follows_snapshot && !(1..=*length + 1).contains(from) {
                return Err(format!(
                    "`log` from index {from}, expected 1 to {}, because the log has {length} entries",
                    *length + 1
                ));
            }
            *length = from - 1 + entries.len() as u64;
        }
        Ok(())
    }
}

/// Checks that a delivered message has an arrival time, and that no message arrives before it was sent.
///
/// # Errors
///
/// A description of the problem and of what was expected.
pub(crate) fn check_message(message: &Message) -> Result<(), String> {
    let sent = message.sent_ns.unwrap_or(message.time_ns);
    match (message.fate, message.arrived_ns) {
        (Fate::Delivered, None) => Err("`fate` is `delivered`, expected an `arrived_ns` with it".to_owned()),
        (_, Some(arrived)) if arrived < sent => {
            Err(format!("`arrived_ns` {arrived}, expected at least {sent}, when it was sent"))
        }
        _ => Ok(()),
    }
}

/// Checks that the replicas named in a fault exist. For a network partition, also checks that the side marked as the
/// majority exists.
///
/// # Errors
///
/// A description of the problem and of what was expected.
pub(crate) fn check_fault(fault: &Fault, start: &Start) -> Result<(), String> {
    if let FaultKind::Split(Partition { sides, majority }) = &fault.kind
        && majority.is_some_and(|side| side >= sides.len())
    {
        return Err(format!("`majority` beyond the {} `sides`", sides.len()));
    }
    let replicas = fault.kind.replicas().into_iter();
    match { replicas }.find(|id| !start.replicas.contains(id)) {
        Some(id) => Err(unknown("replica", id)),
        None => Ok(()),
    }
}

/// Checks whether a line of output belongs to a replica of this run.
///
/// # Errors
///
/// A description of the problem and of what was expected.
pub(crate) fn check_output(output: &Output, start: &Start) -> Result<(), String> {
    match start.replicas.contains(&output.replica) {
        true => Ok(()),
        false => Err(unknown("replica", output.replica)),
    }
}

fn unknown(what: &str, id: Id) -> String {
    format!("{what} {id}, expected one of the `replicas` of the event `start`")
}
