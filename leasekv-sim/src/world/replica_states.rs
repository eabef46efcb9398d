//! The state of each replica from the simulator's point of view: whether it is alive, ready, paused or ignored.
//!
//! This module only records the states. It must not depend on why they change, or on the contents of messages.

use std::time::Duration;

use crate::protocol::roster::Roster;

#[derive(Clone, Debug)]
pub(crate) struct ReplicaStates {
    /// Whether each replica counts as alive. A separate vector, so that it can be borrowed as a `&[bool]`.
    alive: Vec<bool>,
    all: Vec<ReplicaState>,
    /// The unexpected deaths, as (replica, description). Scheduled kills do not count.
    deaths: Vec<(usize, String)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplicaState {
    /// Whether the replica has sent its hello message since its last start.
    ready: bool,
    /// Whether the simulator ignores the replica's messages, because it has killed the replica.
    silenced: bool,
    /// Whether the replica's process has ended. After a restart, this stays `true` until the new process sends `hello`.
    dead: bool,
    /// Whether the replica counts as dead because it was still starting up when a message was sent to it.
    presumed_dead: bool,
    /// The end of the replica's pause, if it is paused.
    paused_until: Option<Duration>,
    /// The replica's planned restart, as (time, whether its data directory is wiped).
    restart: Option<(Duration, bool)>,
}

impl ReplicaStates {
    /// Creates the initial state, in which all replicas are still starting up but count as alive.
    pub(crate) fn new(replicas: usize) -> Self {
        ReplicaStates { alive: vec![true; replicas], all: vec![ReplicaState::default(); replicas], deaths: Vec::new() }
    }

    /// Returns whether each replica counts as alive.
    pub(crate) fn alive(&self) -> &[bool] {
        &self.alive
    }

    /// Whether the replica counts as alive. The targets of requests and faults are chosen among such replicas.
    pub(crate) fn is_alive(&self, replica: usize) -> bool {
        self.alive[replica]
    }

    pub(crate) fn count_alive(&self) -> usize {
        self.alive.iter().filter(|alive| **alive).count()
    }

    /// Handles a replica's `hello`. The replica now counts as alive, unless it was marked as dead for starting too
    /// slowly.
    pub(crate) fn note_hello(&mut self, replica: usize) {
        let standing = &mut self.all[replica];
        standing.ready = true;
        standing.dead = false;
        self.alive[replica] = !standing.presumed_dead;
    }

    /// Whether the replica has finished starting up, which it announces with a `hello` message. A restart resets this.
    pub(crate) fn is_ready(&self, replica: usize) -> bool {
        self.all[replica].ready
    }

    /// Whether the replica's process has ended. A restarted replica counts as dead until it has finished starting up.
    pub(crate) fn is_dead(&self, replica: usize) -> bool {
        self.all[replica].dead
    }

    /// Whether the replica has a running process, even one that is still starting up.
    pub(crate) fn is_running(&self, replica: usize) -> bool {
        let standing = &self.all[replica];
        // A restarted process is still marked `dead` until its `hello`. Unlike a process that was killed or has
        // crashed, it is neither `silenced` nor `ready`.
        !standing.dead || !(standing.ready || standing.silenced)
    }

    /// Whether the replica's messages are ignored, because it was killed and has not been restarted.
    pub(crate) fn is_silenced(&self, replica: usize) -> bool {
        self.all[replica].silenced
    }

    /// Marks a replica as dead because its process has exited. Messages that it had already sent are still accepted.
    pub(crate) fn note_exit(&mut self, replica: usize) {
        self.alive[replica] = false;
        self.all[replica].dead = true;
    }

    /// Handles the kill of a replica. Its messages are ignored from now on.
    pub(crate) fn kill(&mut self, replica: usize) {
        self.note_exit(replica);
        self.all[replica].silenced = true;
        self.all[replica].paused_until = None;
    }

    /// Plans the restart of a replica that was killed or has ended.
    pub(crate) fn schedule_restart(&mut self, replica: usize, at: Duration, wiped: bool) {
        self.all[replica].restart = Some((at, wiped));
    }

    /// If the replica's planned restart is due, records the restart and returns whether its data directory is to be
    /// wiped. Otherwise returns `None`.
    pub(crate) fn restart_if_due(&mut self, replica: usize, now: Duration) -> Option<bool> {
        let standing = &mut self.all[replica];
        let (_, wiped) = standing.restart.take_if(|(at, _)| *at <= now)?;
        standing.silenced = false;
        standing.ready = false;
        Some(wiped)
    }

    /// Whether the replica's restart is planned, or its new process has not sent `hello` yet. A process that has exited
    /// by itself is not told apart from the second case, so the result is `true` for it too.
    pub(crate) fn is_restarting(&self, replica: usize) -> bool {
        let standing = &self.all[replica];
        standing.restart.is_some() || standing.dead && !standing.silenced
    }

    /// The time of the next restart, or [`Duration::MAX`] if none is planned.
    pub(crate) fn next_restart(&self) -> Duration {
        let starts = self.all.iter().filter_map(|standing| standing.restart);
        starts.map(|(at, _)| at).min().unwrap_or(Duration::MAX)
    }

    /// Marks a replica as dead because it was still starting up when a message was sent to it. Returns `false` if it
    /// was already marked for this reason.
    pub(crate) fn presume_dead(&mut self, replica: usize) -> bool {
        self.alive[replica] = false;
        !std::mem::replace(&mut self.all[replica].presumed_dead, true)
    }

    /// Records that a replica died unexpectedly. `text` describes how.
    pub(crate) fn note_death(&mut self, replica: usize, text: String) {
        self.deaths.push((replica, text));
    }

    /// Whether the replica has died unexpectedly. Scheduled kills do not count.
    pub(crate) fn has_died(&self, replica: usize) -> bool {
        self.deaths.iter().any(|(dead, _)| *dead == replica)
    }

    /// Returns a description of each replica that died unexpectedly, or that counts as dead because it started too
    /// slowly.
    pub(crate) fn into_deaths(self, roster: Roster) -> Vec<String> {
        let taken = self.all.iter().enumerate();
        let taken = taken.filter(|(replica, it)| it.presumed_dead && !self.has_died(*replica));
        let taken = taken.map(|(replica, _)| {
            let id = roster.replica(replica);
            format!("replica {id} counts as dead: it was sent something before its hello")
        });
        let taken: Vec<String> = taken.collect();
        let deaths = self.deaths.into_iter().map(|(_, text)| text);
        deaths.chain(taken).collect()
    }

    /// Pauses a replica until `end`. If it is already paused, the later end counts. Returns whether it was already
    /// paused.
    pub(crate) fn pause(&mut self, replica: usize, end: Duration) -> bool {
        let until = &mut self.all[replica].paused_until;
        let already = until.is_some();
        *until = Some(until.map_or(end, |before| before.max(end)));
        already
    }

    /// Ends a replica's pause. Returns whether it was paused.
    pub(crate) fn resume(&mut self, replica: usize) -> bool {
        self.all[replica].paused_until.take().is_some()
    }

    pub(crate) fn is_pause_over(&self, replica: usize, now: Duration) -> bool {
        let until = self.all[replica].paused_until;
        until.is_some_and(|end| end <= now)
    }

    /// The next time at which a pause ends, or [`Duration::MAX`] if no replica is paused.
    pub(crate) fn next_resumption(&self) -> Duration {
        let ends = self.all.iter().filter_map(|standing| standing.paused_until);
        ends.min().unwrap_or(Duration::MAX)
    }
}
