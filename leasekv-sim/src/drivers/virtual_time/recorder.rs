//! Collects trace data in virtual time: send times, arrival times, and the replicas' state changes. The recorder is
//! optional, and must never influence the run.

use std::collections::VecDeque;
use std::time::Duration;

use crate::protocol::roster::Roster;
use crate::record::journal::{Fate, Journal, MessageNumber};
use crate::record::time::nanoseconds;
use crate::trace::State;
use leasekv::course::state::StateWatch;
use leasekv::replica::View;

/// The maximum number of replica state changes in a trace. Later ones are dropped.
const MAX_STATES: usize = 2_000_000;

/// Collects send times and replica state changes for a trace. The messages themselves are recorded by the simulation.
#[derive(Debug)]
pub(super) struct Recorder {
    roster: Roster,
    watches: Vec<StateWatch>,
    /// The send times of messages that are still on their way to the simulator: one FIFO queue per sending replica.
    sent: Vec<VecDeque<Duration>>,
    /// For each paused replica, the IDs of the messages that it will receive when it resumes.
    waiting: Vec<VecDeque<MessageNumber>>,
    /// The messages delivered to the replica that is about to run. If its state changes, the trace names them as
    /// causes.
    causes: Vec<MessageNumber>,
    states: Vec<State>,
}

impl Recorder {
    pub(super) fn new(roster: Roster) -> Recorder {
        let replicas = roster.replicas();
        Recorder {
            roster,
            watches: vec![StateWatch::default(); replicas],
            sent: vec![VecDeque::new(); replicas],
            waiting: vec![VecDeque::new(); replicas],
            causes: Vec::new(),
            states: Vec::new(),
        }
    }

    /// Records that a killed replica has restarted with the state `view`. Discards the replica's queued messages, both
    /// incoming and outgoing.
    pub(super) fn restarted(
        &mut self,
        (replica, now): (usize, Duration),
        view: &View<'_>,
        to_simulation_time: impl Fn(Duration) -> Duration,
    ) {
        self.sent[replica].clear();
        self.waiting[replica].clear();
        self.stepped((replica, now), view, 0, to_simulation_time);
    }

    /// Records what happens to a message on reaching `replica`: it is delivered, dropped, or queued because the replica
    /// is paused.
    pub(super) fn arrives<P>(
        &mut self,
        message: MessageNumber,
        (replica, now): (usize, Duration),
        fate: Fate,
        journal: Option<&mut Journal<P>>,
    ) {
        let Some(journal) = journal else { return };
        match fate {
            Fate::Delivered => {
                journal.note_arrived(message, now);
                self.causes.push(message);
            }
            Fate::UnderWay => self.waiting[replica].push_back(message),
            _ => journal.note_undelivered(message, fate),
        }
    }

    /// Records that a replica, after a pause, receives the first `count` messages that were queued for it.
    pub(super) fn takes_waiting<P>(
        &mut self,
        (replica, now): (usize, Duration),
        count: usize,
        journal: Option<&mut Journal<P>>,
    ) {
        let Some(journal) = journal else { return };
        let count = count.min(self.waiting[replica].len());
        for message in self.waiting[replica].drain(..count) {
            journal.note_arrived(message, now);
            self.causes.push(message);
        }
    }

    /// Records one step of a replica. `view` is the replica's state after the step, and `outputs` is the number of
    /// messages it sent. `to_simulation_time` converts the replica's local time to simulation time.
    pub(super) fn stepped(
        &mut self,
        (replica, now): (usize, Duration),
        view: &View<'_>,
        outputs: usize,
        to_simulation_time: impl Fn(Duration) -> Duration,
    ) {
        self.sent[replica].extend(std::iter::repeat_n(now, outputs));
        let causes = std::mem::take(&mut self.causes);
        while let Some(mut change) = self.watches[replica].next_change(view) {
            if self.states.len() >= MAX_STATES {
                return;
            }
            if let Some(until) = change.lease_until_ns.filter(|until| *until > 0) {
                let until = to_simulation_time(Duration::from_nanos(until));
                change.lease_until_ns = Some(nanoseconds(until));
            }
            self.states.push(State {
                time_ns: nanoseconds(now),
                replica: self.roster.replica(replica),
                causes: Some(causes.clone()),
                change,
            });
        }
    }

    /// Records that the oldest in-flight message from `replica` has reached the simulator. Returns when it was sent.
    pub(super) fn pop_send_time(&mut self, replica: usize) -> Option<Duration> {
        self.sent[replica].pop_front()
    }

    pub(super) fn into_states(self) -> Vec<State> {
        self.states
    }
}
