//! Replicas may report their Raft state in special lines on stderr. This module separates those lines from the other
//! output, and collects them for the trace.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::protocol::roster::Roster;
use crate::record::time::nanoseconds;
use crate::trace::State;
use crate::trace::validate::LogLengths;
use leasekv::course::state::{LINE_START, StateChange, StateReport};

/// The maximum number of state reports in a run's trace. Later reports are dropped.
const MAX_LINES: usize = 2_000_000;

/// A line in which a replica reports its Raft state, as `(process, arrival time, text)`. An entry with no text marks a
/// restart.
type Line = (ProcessKey, Duration, Option<String>);

/// Identifies one process of a replica. Each restart increments `number`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ProcessKey {
    replica: usize,
    number: u32,
}

/// Collects the state reports that the replicas print on stderr.
#[derive(Debug, Default)]
pub(in crate::drivers) struct StateLines {
    lines: Arc<Mutex<Vec<Line>>>,
}

/// A handle for recording the Raft state reports that one replica process prints.
#[derive(Clone, Debug)]
pub(crate) struct StateSender {
    process: ProcessKey,
    lines: Arc<Mutex<Vec<Line>>>,
}

impl StateSender {
    /// Records a line of the replica's stderr if it is a report of Raft state. Returns `false` for ordinary output.
    pub(in crate::drivers) fn try_record(&self, arrival: Duration, line: &str) -> bool {
        let Some(text) = line.strip_prefix(LINE_START) else {
            return false;
        };
        self.push(arrival, Some(text.to_owned()));
        true
    }

    /// Records a restart of the replica, and returns the sender for the new process's state reports.
    pub(in crate::drivers) fn after_restart(&self, now: Duration) -> StateSender {
        let mut next = self.clone();
        next.process.number += 1;
        next.push(now, None);
        next
    }

    fn push(&self, arrival: Duration, text: Option<String>) {
        let mut lines = self.lines.lock().expect("no thread panics while it holds the lock");
        if lines.len() < MAX_LINES {
            lines.push((self.process, arrival, text));
        }
    }
}

impl StateLines {
    /// Returns the sender for the state reports of a replica's first process.
    pub(in crate::drivers) fn sender(&self, replica: usize) -> StateSender {
        StateSender { process: ProcessKey { replica, number: 0 }, lines: Arc::clone(&self.lines) }
    }

    /// Returns all states that the replicas have reported, in chronological order.
    ///
    /// A replica may be buggy, so invalid lines are skipped. A reported change to the Raft log is skipped too if it
    /// contradicts earlier reports.
    pub(in crate::drivers) fn into_states(self, roster: &Roster) -> Vec<State> {
        let mut reports: Vec<(ProcessKey, u64, StateReport)> = Vec::new();
        let mut states = Vec::new();
        let mut lines = self.lines.lock().expect("no thread panics while it holds the lock");
        for (life, arrival, text) in std::mem::take(&mut *lines) {
            let arrival = nanoseconds(arrival);
            match text {
                Some(text) => {
                    let read = serde_json::from_str(&text);
                    reports.extend(read.ok().map(|read| (life, arrival, read)));
                }
                // The replica has restarted. Add a reset, so that the trace stops showing the old process's state.
                None if reports.iter().any(|(it, ..)| it.replica == life.replica) => {
                    states.push(State::after_restart(roster.replica(life.replica), arrival));
                }
                None => {}
            }
        }
        // Each process stamps its reports with its own clock, so estimate that clock's offset. For each report,
        // `arrival time - timestamp` is the offset plus a delivery delay. The smallest value is the best estimate.
        let mut clock_offsets: HashMap<ProcessKey, u64> = HashMap::new();
        for (life, arrival, report) in &reports {
            let least = clock_offsets.entry(*life).or_insert(u64::MAX);
            *least = (*least).min(arrival.saturating_sub(report.at_ns));
        }
        states.extend(reports.into_iter().map(|(life, arrival, StateReport { at_ns, change })| {
            let on_runs_clock = |time: u64| time.saturating_add(clock_offsets[&life]);
            let lease = change.lease_until_ns;
            State {
                time_ns: on_runs_clock(at_ns).min(arrival),
                replica: roster.replica(life.replica),
                causes: None,
                change: StateChange {
                    lease_until_ns: lease.map(|until| if until == 0 { 0 } else { on_runs_clock(until) }),
                    ..change
                },
            }
        }));
        states.sort_by_key(|state| state.time_ns);
        let mut logs = LogLengths::new((0..roster.replicas()).map(|at| roster.replica(at)));
        for state in &mut states {
            if logs.apply(state).is_err() {
                state.change.log = None;
            }
        }
        states
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_beyond_the_limit_take_no_memory() {
        let collected = StateLines::default();
        let sender = collected.sender(0);
        for _ in 0..=MAX_LINES {
            assert!(sender.try_record(Duration::ZERO, LINE_START));
        }
        assert_eq!(collected.lines.lock().unwrap().len(), MAX_LINES);
    }

    #[test]
    fn what_is_told_is_put_on_the_runs_clock_and_the_rest_is_output() {
        let lines = StateLines::default();
        let sender = lines.sender(1);
        let ms = Duration::from_millis;
        assert!(!sender.try_record(ms(5), "hello"));
        let line = |at: u64| format!(r#"{LINE_START}{{"at_ns":{at},"term":3,"lease_until_ns":{at}}}"#);
        assert!(sender.try_record(ms(12), &line(1_000_000)));
        assert!(sender.try_record(ms(17), &line(7_000_000)));
        assert!(sender.try_record(ms(18), &format!("{LINE_START}nonsense")));
        let states = lines.into_states(&Roster::new(3));
        let times: Vec<_> = states.iter().map(|state| state.time_ns).collect();
        assert_eq!(times, [11_000_000, 17_000_000]);
        assert_eq!(states[1].change.lease_until_ns, Some(17_000_000));
        assert_eq!(states[1].change.term, Some(3));
    }

    #[test]
    fn each_life_has_a_clock_of_its_own() {
        let lines = StateLines::default();
        let ms = Duration::from_millis;
        let first = lines.sender(0);
        let line = |at_ms: u64| format!(r#"{LINE_START}{{"at_ns":{at_ms}000000,"term":1}}"#);
        assert!(first.try_record(ms(5_000), &line(4_990)));
        let second = first.after_restart(ms(5_500));
        assert!(second.try_record(ms(6_000), &line(1)));
        assert!(second.try_record(ms(6_100), &line(99)));
        let states = lines.into_states(&Roster::new(3));
        let told = |it: &State| (it.time_ns / 1_000_000, it.change.term);
        let expected = [(5_000, Some(1)), (5_500, None), (6_000, Some(1)), (6_098, Some(1))];
        assert_eq!(states.iter().map(told).collect::<Vec<_>>(), expected);
        // After the restart the replica does not lead, even if it led before.
        assert_eq!(states[1].change.role.as_deref(), Some("follower"));
    }

    #[test]
    fn a_story_that_cannot_be_true_is_left_out() {
        let lines = StateLines::default();
        let sender = lines.sender(0);
        let told = |at: u64, from: u64| {
            format!(r#"{LINE_START}{{"at_ns":{at},"log":{{"from":{from},"entries":[[1,"renew","FFFF",""]]}}}}"#)
        };
        for (at, from) in [(0, 1), (1, 0), (2, 9), (u64::MAX, 2), (3, 3)] {
            assert!(sender.try_record(Duration::from_nanos(5), &told(at, from)));
        }
        let states = lines.into_states(&Roster::new(3));
        let kept: Vec<_> =
            states.iter().map(|state| (state.time_ns, state.change.log.as_ref().map(|log| log.from))).collect();
        let none = None;
        let expected = [(0, Some(1)), (1, none), (2, none), (3, none), (5, Some(2))];
        assert_eq!(kept, expected);
    }
}
