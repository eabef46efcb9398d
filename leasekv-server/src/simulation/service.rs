//! Judges the service that clients get by the injected faults, because a member's own state would repeat its mistakes.
//!
//! A member *owes* service once it and a majority have been up and connected for one second and twelve syncs since the last
//! fault, not counting the time that the servers have worked. Then:
//!
//! - **Deadlines.** Its standalone port is open, each request ends within as long after its timeout, if it has one, and so does an orderly
//!   stop. This is checked in the runs of [`deadlines`](super::deadlines).
//! - **Closing.** A server closes a client's connection only for a [`Cause`] that the manual lists. This is checked in all runs.
//!   That each cause has its closing is checked in [`due`](super::due).

use std::ops::Range;
use std::time::Duration;

use super::SECOND;
use super::clients::connection::{Connection, ConnectionId, Owner, Port};
use super::cluster::{Cluster, STANDALONE_PORT, id};
use super::coverage::Case;
use super::due::Vigil;
use super::event::Event;
use super::machine::Machine;
use super::operators::outlives_removal;
use super::system::network::address;
use super::system::with_network;
use crate::member::forwarding::Availability;
use crate::server::process::links::REFUSED_BACKOFF;
use leasekv::consensus::{Index, Members};

/// The longest allowed outage beyond a second, measured in disk syncs.
///
/// A failover syncs four times in a row: to save the candidate's vote, the other votes, the new leader's first entry,
/// and a client's write. Each of these may first wait for a sync in progress, which makes eight. Four more allow for
/// one failed election.
pub(crate) const MAX_OUTAGE_SYNCS: u32 = 12;
/// The longest sync of a healthy disk.
pub(crate) const USUAL_SYNC: Duration = Duration::from_millis(1);
/// How long a member's links may take to open after its start, or after a cut.
pub(crate) const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// The manual's time after which a member without a leader closes its standalone connections.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The manual's time below which a freeze is only a pause.
pub(crate) const SHORT_FREEZE: Duration = Duration::from_secs(4);
/// How long a server that was asked to stop goes on at most.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// What a member's clock and its steps may take off a timeout.
const SLACK: Duration = Duration::from_millis(1_100);
const WATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Work of this length ends an entry, so that the requests behind it wait for a commit. That counts as work, too.
const LONG_WORK: Duration = Duration::from_millis(50);

/// Why a server may close a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The client has closed its sending side.
    ClientLeft,
    /// The client has sent `QUIT`, another one `CLIENT KILL`, or its user was disabled.
    Asked,
    /// The server was sent SIGTERM. If nothing else happens, its clients get the replies to all writes that take effect.
    Stop,
    /// The server has crashed, was removed, or is a sole voter with a wrong directory.
    End,
    /// At `--listen`: the member does not lead, or a fault may have changed the leader.
    LeaderChange,
    /// The client has a cache, and a fault may have cut the member off.
    CutOff,
    /// The clients' buffers exceed `--max-buffers`, and this client has sent much, or subscribes and leaves its share unread.
    Buffers,
    /// At the standalone port, as are the following: the member has never served, for example because it has lost its
    /// directory, and a peer refuses it.
    NeverServed,
    Snapshot,
    /// There was no leader, or no commit, for too long.
    Outage,
    /// The member has stood still for long, or a jump of the log's clock has made it look so.
    Freeze,
    /// The run is one of [`health`](super::health), which judges closings itself.
    Condition,
}

/// What has been done to the whole cluster.
#[derive(Default)]
pub(crate) struct Disturbance {
    /// When the last fault has ended, or will.
    pub(crate) until: Duration,
    /// The time that all servers together have worked, and its value at the last fault.
    pub(crate) work: Duration,
    work_at_fault: Duration,
    /// The last fault, if it was SIGTERM to a member of a healthy cluster: `(machine, its life, time)`.
    clean_stop: Option<(usize, u64, Duration)>,
}

/// What has been done to a machine, and what it owes.
#[derive(Default)]
pub(crate) struct Duty {
    /// The duration of its syncs, if they are slow.
    pub(crate) sync: Duration,
    /// The longest that they have ever been.
    pub(crate) slowest_sync: Duration,
    /// The size of its clients' unread replies before the present part of its turn.
    pub(crate) reply_bytes: usize,
    /// Since when it has been running although it is removed, and knows a member that can tell it so.
    removed_at: Option<Duration>,
    /// It counts as connected from this time on.
    pub(crate) connected_at: Duration,
    /// When its disk has last got the leader's snapshot.
    pub(crate) snapshot_at: Option<Duration>,
    /// Since when it has owed service without a break.
    owed_since: Option<Duration>,
    /// When it has last owed service, or has started.
    owed_at: Duration,
    /// When it was last in touch with a working leader, or started.
    led_at: Duration,
    /// Its applied index, and when it got there. The time of its long commands since then is added: that is no outage.
    applied: (Index, Duration),
    /// When it has last had an [outage](Cause::Outage).
    outage_at: Option<Duration>,
    /// Its last freeze, with any that it has prolonged.
    freeze: Range<Duration>,
    /// The end of its last freeze that was not short.
    resumed_at: Option<Duration>,
    pub(crate) vigil: Vigil,
}

impl Duty {
    /// Of the time in which a member is frozen, only a second counts towards an outage.
    pub(crate) fn note_freeze(&mut self, time: Range<Duration>) {
        self.connected_at = self.connected_at.max(time.end + RECONNECT_TIME);
        self.owed_at += (time.end - time.start).saturating_sub(SECOND);
        self.freeze = if self.freeze.end == time.start { self.freeze.start..time.end } else { time };
        if self.freeze.end - self.freeze.start >= SHORT_FREEZE {
            self.resumed_at = Some(self.freeze.end);
        }
    }
}

impl Cluster {
    /// Records a fault whose direct effect lasts for `duration`.
    pub(crate) fn disturb(&mut self, duration: Duration) {
        self.disturbance.clean_stop = None;
        self.unsettle(duration);
    }

    /// Records an event after which the members need time, but which is no new fault.
    pub(crate) fn unsettle(&mut self, duration: Duration) {
        self.disturbance.until = self.disturbance.until.max(self.now + duration);
        self.disturbance.work_at_fault = self.disturbance.work;
        self.machines.iter_mut().for_each(|machine| machine.duty.owed_since = None);
        self.note_majorities();
    }

    pub(crate) fn note_start(&mut self, index: usize) {
        self.unsettle(Duration::ZERO);
        let duty = &mut self.machines[index].duty;
        (duty.connected_at, duty.owed_at) = (self.now + RECONNECT_TIME, self.now);
        (duty.led_at, duty.applied) = (self.now, (Index::ZERO, self.now));
        duty.vigil = Vigil::default();
    }

    pub(crate) fn note_stop(&mut self, index: usize) {
        let members = self.members();
        let is_well = |it| usize::from(it) != index && self.machines[usize::from(it)].duty.owed_since.is_some();
        let has_successor = members.is_quorum(|it| is_well(it.0));
        let is_clean = self.machines[index].duty.owed_since.is_some()
            && (has_successor || members.voters() == [id(index)])
            && self.time_limit() + SLACK < SHUTDOWN_TIMEOUT
            && !self.has_slow_ways();
        self.disturb(Duration::ZERO);
        self.disturbance.clean_stop = is_clean.then_some((index, self.machines[index].life, self.now));
    }

    pub(crate) fn note_work(&mut self, index: usize, work: Duration) {
        self.disturbance.work += work;
        if work >= LONG_WORK {
            self.machines[index].duty.applied.1 += work;
            self.disturbance.work += 2 * self.commit_time();
            self.disturbance.clean_stop = None;
        }
    }

    /// Whether the process to which a connection led was stopped while the cluster was healthy, and nothing has
    /// happened since.
    pub(crate) fn was_stopped_cleanly(&self, connection: &Connection) -> bool {
        let is_its_process = |(index, life, _)| (index, life) == (connection.member, connection.life);
        connection.cause == Some(Cause::Stop) && self.disturbance.clean_stop.is_some_and(is_its_process)
    }

    /// Whether a member has owed service all the time since `since`.
    pub(crate) fn is_undisturbed(&self, index: usize, since: Duration) -> bool {
        self.machines[index].duty.owed_since.is_some_and(|it| it <= since)
    }

    pub(crate) fn time_limit(&self) -> Duration {
        SECOND + MAX_OUTAGE_SYNCS * self.longest_sync()
    }

    fn longest_sync(&self) -> Duration {
        self.machines.iter().map(|it| it.duty.sync).fold(USUAL_SYNC, Duration::max)
    }

    /// The longest average time of commits in a row. Each takes a sync. Once a second, one of them first waits for the
    /// sync that saves a quicker peer's write counter; from half a second per sync, all of them may.
    fn commit_time(&self) -> Duration {
        let sync = self.longest_sync();
        if self.machines.iter().all(|it| it.duty.sync.max(USUAL_SYNC) == sync) {
            return sync;
        }
        sync + sync.mul_f64((2 * sync).div_duration_f64(SECOND).min(1.0))
    }

    fn has_slow_ways(&self) -> bool {
        with_network(|network| !network.speeds.is_empty())
    }

    /// The time from which a member and a majority have been up and connected; `None` if they are not.
    fn connected_since(&self, index: usize, members: &Members) -> Option<Duration> {
        let sides = with_network(|network| network.sides);
        let since = |other: usize| {
            let Machine { process, has_lost_data, duty, .. } = &self.machines[other];
            let is_well = process.as_ref().is_some_and(|it| !it.is_stopping()) && !has_lost_data;
            (is_well && sides[other] == sides[index] && members.is_peer(id(other))).then_some(duty.connected_at)
        };
        // A voter behind a slow way may need any time to catch up. Until then, the others cannot count on it.
        let last = |index: usize| self.machines[index].member().map(|it| it.consensus().log().last());
        let is_slow = |other: usize| {
            with_network(|network| network.speeds.contains_key(&(index, other)))
                && (0..self.machines.len()).any(|it| last(it) > last(other))
        };
        let voters = members.voters().iter().map(|voter| usize::from(voter.0));
        let mut voters: Vec<Duration> =
            voters.filter(|&voter| voter == index || !is_slow(voter)).filter_map(since).collect();
        voters.sort_unstable();
        Some(since(index)?.max(*voters.get(members.voters().len() / 2)?))
    }

    /// Finds out who owes service, and checks the deadlines.
    pub(crate) fn watch(&mut self) {
        self.schedule(WATCH_INTERVAL, Event::Watch);
        (0..self.machines.len()).for_each(|index| self.check_due(index, WATCH_INTERVAL));
        (0..self.machines.len()).for_each(|index| self.update_records(index));
        // A slow way to one member costs a majority of others no leader and no commit.
        let (is_slow, is_unpredictable) = with_network(|network| {
            let first = network.speeds.keys().next().map(|(_, to)| *to);
            let mut ways = network.speeds.iter();
            (first.is_some(), ways.any(|((_, to), speed)| Some(*to) != first || !speed.latency.is_zero()))
        });
        if is_unpredictable || with_network(|network| !network.defects.is_empty()) {
            return self.disturb(WATCH_INTERVAL);
        }
        let Disturbance { until, work, work_at_fault, clean_stop } = self.disturbance;
        let (now, limit, members) = (self.now, self.time_limit(), self.members());
        let has_deadlines = self.plan.has_deadlines && !is_slow;
        for index in 0..self.machines.len() {
            self.check_removed(index, limit + (work - work_at_fault));
            let Some(since) = self.connected_since(index, &members).map(|it| it.max(until)) else {
                self.machines[index].duty.owed_since.take_if(|_| is_slow);
                continue;
            };
            let duty = &mut self.machines[index].duty;
            if duty.owed_since.is_some() || now > since + limit + (work - work_at_fault) {
                duty.owed_at = now;
                duty.owed_since.get_or_insert(now);
                if has_deadlines {
                    self.check_deadlines(index, limit);
                    self.check_nobody_waits_idly(index);
                }
            }
        }
        if let Some((index, life, at)) = clean_stop.filter(|_| has_deadlines)
            && self.machines[index].life == life
            && self.machines[index].member().is_some()
            && now > at + limit + SLACK
        {
            self.record_violation(format!("{index} has not ended after its SIGTERM of {at:?}"));
        }
    }

    /// Checks that a removed member ends within `limit` once the faults are over. Only one that was rejected for its lost data
    /// has until its next call.
    fn check_removed(&mut self, index: usize, limit: Duration) {
        let is_due = self.is_calm && self.is_removed(id(index)) && outlives_removal(self, index);
        let connected_at =
            self.machines.iter().map(|it| it.duty.connected_at).fold(self.disturbance.until, Duration::max);
        let Machine { duty, has_lost_data, .. } = &mut self.machines[index];
        duty.removed_at = is_due.then(|| duty.removed_at.unwrap_or(self.now));
        let limit = limit + REFUSED_BACKOFF * u32::from(*has_lost_data);
        if duty.removed_at.is_some_and(|at| self.now > at.max(connected_at) + limit) {
            self.record_violation(format!("{index} was removed, and still runs after {limit:?}"));
        }
    }

    fn check_deadlines(&mut self, index: usize, limit: Duration) {
        let overdue = self.connections.open_ids().find_map(|id| {
            let (at, work) = self.connections[id].waiting_since().filter(|_| self.connections[id].member == index)?;
            (self.now > at + limit + (self.disturbance.work - work)).then_some((id, at))
        });
        let until = self.disturbance.until;
        let excuses = || format!("the last fault ended at {until:?}, the limit is {limit:?}");
        let is_open = with_network(|network| network.is_listening(address(index, STANDALONE_PORT)));
        if let Some((id, at)) = overdue {
            self.blame(id, format!("a reply has been due since {at:?}; {}", excuses()));
        } else if !is_open || self.member(index).availability() != Availability::Open {
            self.record_violation(format!("{index} does not serve its standalone port; {}", excuses()));
        }
        if self.machines.iter().all(|it| it.duty.sync > self.options.consensus.timing.lease) {
            self.coverage.count(Case::DeadlineWithoutLease);
        }
        if (0..self.machines.len()).any(|other| self.connected_since(other, &self.members()).is_none()) {
            self.coverage.count(Case::DeadlineWithoutMember);
        }
    }

    /// Records after a turn whether the member has an outage. The faults must explain it, and so must its own state.
    pub(crate) fn note_service(&mut self, index: usize) {
        self.count_turn(index);
        let (now, Machine { process, duty, .. }) = (self.now, &mut self.machines[index]);
        let node = process.as_ref().and_then(|it| it.node()).expect("it has taken a turn");
        let (member, consensus) = (&node.member, node.member.consensus());
        let is_linked = consensus.leader().is_some_and(|leader| match leader == member.id() {
            true => consensus.members().is_quorum(|id| id == leader || node.peers.is_linked(id)),
            false => node.peers.is_linked(leader),
        });
        if is_linked && node.peers.reaches_majority() && member.is_fresh(consensus.now()) && member.has_served_version()
        {
            duty.led_at = now;
        }
        if duty.applied.0 != member.stats().applied {
            duty.applied = (member.stats().applied, now);
        }
        let has_lasted = |since: Duration, timeout| now + SLACK >= since + timeout;
        let commit_timeout = self.options.commit_timeout;
        if has_lasted(duty.owed_at, LEADERLESS_TIMEOUT.min(commit_timeout))
            && (has_lasted(duty.led_at, LEADERLESS_TIMEOUT) || has_lasted(duty.applied.1, commit_timeout))
        {
            duty.outage_at = Some(now);
        }
    }

    /// Finds the causes of the closings that servers have just begun.
    pub(crate) fn judge_hang_ups(&mut self) {
        while let Some(token) = with_network(|network| network.hung_up.pop()) {
            let number = ConnectionId(token.0);
            let cause = self.cause(&self.connections[number]);
            self.connections[number].cause = cause;
            match cause {
                Some(Cause::Snapshot) => self.coverage.count(Case::ClosedBySnapshot),
                Some(Cause::Buffers) => self.coverage.count(Case::ClosedByBuffers),
                Some(_) => {}
                None => self.blame(number, "a connection is closed without a cause".to_owned()),
            }
        }
    }

    /// Whether a client may have exceeded `--max-buffers`. A subscriber has an equal share of that while it is used up.
    fn may_exceed(&self, connection: &Connection, limit: usize) -> bool {
        let (machine, unread) = (&self.machines[connection.member], connection.max_unread_bytes(self.now));
        let shared = machine.process.as_ref().and_then(|it| it.shared());
        connection.has_sent_much(limit)
            || shared.map(|it| &it.connections).is_some_and(|others| {
                let used = machine.duty.reply_bytes.max(others.buffer_usage.replies) + unread;
                used > limit && unread > limit / (others.clients + 1)
            })
    }

    fn cause(&self, connection: &Connection) -> Option<Cause> {
        let machine = &self.machines[connection.member];
        let Some(process) = machine.process.as_ref().filter(|_| machine.life == connection.life) else {
            return Some(Cause::End);
        };
        let has_seen = |at: Option<Duration>| at.is_some_and(|at| at >= connection.opened_at);
        let leads = machine.member().is_some_and(|it| it.consensus().is_leader());
        let is_standalone = connection.port == Port::Standalone;
        let is_undisturbed = self.is_undisturbed(connection.member, connection.opened_at);
        let may_lose_leader = match connection.is_readonly {
            true => connection.is_waiting() && !is_undisturbed,
            false => !(leads && is_undisturbed),
        };
        // If its clock does not show a freeze, a member learns of it from its peers.
        let may_have_resumed = (machine.duty.resumed_at.max(self.expiry.jumped_at(SHORT_FREEZE))).is_some_and(|at| {
            machine.duty.owed_at <= at + RECONNECT_TIME || connection.opened_at <= at + RECONNECT_TIME
        });
        let is_sole_voter = machine.member().is_some_and(|it| it.members().is_sole_voter());
        let causes = [
            (Cause::End, self.is_removed(id(connection.member)) || machine.has_forked()),
            (Cause::Snapshot, is_standalone && has_seen(machine.duty.snapshot_at) && connection.needs_each_entry()),
            (Cause::Outage, is_standalone && has_seen(machine.duty.outage_at)),
            (Cause::Buffers, self.limits.buffer_bytes.is_some_and(|limit| self.may_exceed(connection, limit))),
            (Cause::Stop, process.is_stopping()),
            (Cause::NeverServed, is_standalone && !self.has_switched(connection.member)),
            (Cause::LeaderChange, !is_standalone && may_lose_leader),
            (Cause::CutOff, (connection.has_tracked || connection.owner == Owner::Tracker) && !is_undisturbed),
            (Cause::ClientLeft, connection.has_left),
            (Cause::Condition, self.plan.condition.is_some()),
            (Cause::Asked, connection.is_to_be_closed),
            (Cause::Freeze, is_standalone && may_have_resumed && !is_sole_voter),
        ];
        causes.into_iter().find_map(|(cause, applies)| applies.then_some(cause))
    }
}
