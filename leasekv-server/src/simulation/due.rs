//! Checks that what is due happens: a server may sleep only when it has nothing left to do.
//!
//! A server that sleeps is neither frozen nor busy, so these checks need no tolerance for faults.
//!
//! - **Work.** It has read all input that it may, sent all replies, and applied all committed entries. A leader has logged
//!   the expiry of keys. And a server does fall asleep now and then.
//! - **Closings.** Each [cause](super::service::Cause) has closed its connections.
//! - **Bookkeeping.** Its counts agree with its connections, so clients that have left have left nothing behind. And it
//!   keeps its limits.
//! - **Waiting.** At a member that [owes](super::service) service, no request waits for a timer, such as the next heartbeat.
//!
//! The [probes](super::clients::probes) check the same for blocked clients, subscribers, and the clients of a
//! former leader.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use super::SECOND;
use super::clients::connection::ConnectionId;
use super::cluster::{Cluster, STANDALONE_PORT};
use super::coverage::Case;
use super::machine::Machine;
use super::process::Process;
use super::system::network::address;
use super::system::{enter, with_network};
use crate::member::peers::handshake::TimeReport;
use crate::member::{self, Member};
use crate::redis::hooks::BUDGET_SEED;
use crate::server::process::stream::Stream;
use crate::server::session::connections::{Connection, Remote, SHORT_BYTES};
use crate::server::session::{Shared, serving};
use leasekv::consensus::{Index, Time};

/// A server has ended this long after SIGTERM: five seconds, and one for its next look at the clock, which may be slow.
const STOP_TIME: Duration = Duration::from_secs(7);
/// A member without a majority has given up after this time: three seconds for its links to time out, and five of
/// patience. If it reaches others, its leader may be among them, whose heartbeats count for five more.
pub(super) const GIVE_UP_TIME: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(16)];
/// The manual's time between two entries that only remove expired keys, and what rounding may add.
const EXPIRY_INTERVAL_MS: u64 = 100;
const ROUNDING_MS: u64 = 5;
/// The manual's time for which the subscribers of a disconnected member count, and two seconds for the next look at a
/// clock that may be slow.
const STALE_COUNT_TIME: Duration = Duration::from_secs(12);
/// More turns than any work takes that applies no entry.
const MAX_TURNS_AWAKE: u32 = 50_000;

/// For how long a process has been seen asleep in some state.
#[derive(Default)]
pub(crate) struct Vigil {
    stopping_for: Duration,
    /// Since when it has lacked a majority, and how much of that time it has slept.
    stranded: Option<(Duration, Duration)>,
    commit: Index,
    /// For how long it has counted the subscribers of each member that has no connection to it.
    stale_counts: BTreeMap<u16, Duration>,
    /// Its applied index, and its turns since it has got there or has slept.
    turns: (Index, u32),
    /// Its own time at which it has last had nothing to sync.
    synced_at: Option<Time>,
    /// The connections whose reads were paused after its last turn.
    paused: Vec<u64>,
    /// Its own time of the last turn that may have resumed a connection's reads. They wait for a leader only from then on.
    resumed_at: BTreeMap<u64, Time>,
}

/// Names the first rule that is broken.
fn first_broken<const N: usize>(rules: [(bool, &'static str); N]) -> Option<&'static str> {
    rules.into_iter().find_map(|(is_broken, what)| is_broken.then_some(what))
}

/// What a server has left undone for one connection.
fn neglect(connection: &Connection, shared: &Shared, now: Time) -> Option<&'static str> {
    let (member, Connection { is_paused, is_closing, .. }) = (&shared.node.member, connection);
    let has_input = || match &connection.stream {
        Stream::Plain(socket) => !socket.peek(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock),
        _ => false,
    };
    // What other clients wait for can come late in a turn, so that they go on in the next one.
    let may_go_on = || {
        connection.client().is_some_and(|it| it.waiting() == 0 && it.wanted_bytes == 0 && !it.is_readonly)
            && connection.measured_usage.replies == 0
            && !serving::must_wait(connection, shared, now)
    };
    // While the budget for requests is used up, only one client may finish a long request.
    let awaits_finisher = || {
        connection.begun_bytes() >= SHORT_BYTES
            && shared.connections.buffer_usage.requests + SHORT_BYTES > shared.request_budget()
            && shared.connections.iter().any(|it| it.intake.is_finishing && it.id != connection.id)
    };
    let has_output = !connection.output.is_empty() && connection.stuck_since.is_none();
    let is_blocked = || member.is_blocked(member::ConnectionId(connection.id));
    first_broken([
        (!is_closing && !is_paused && has_input() && !awaits_finisher(), "it has input to read"),
        (!is_closing && *is_paused && may_go_on(), "a paused client may go on"),
        (has_output && member.untried_transactions().next().is_none(), "it has replies to send"),
        (*is_closing && connection.is_done(), "it has a connection to close"),
        (connection.is_half_closed && is_blocked(), "a client that has left is still blocked"),
    ])
}

/// Which of a server's counts disagrees with its connections.
fn miscount(Shared { connections, node, .. }: &Shared) -> Option<&'static str> {
    let clients = || connections.iter().filter_map(Connection::client);
    let buffered: usize = connections.iter().map(|it| it.measured_usage.bytes()).sum();
    let (tracking, channels) = (node.member.tracking_stats(), node.member.keyspace().channels());
    let subscriptions: usize = channels.topics().map(|it| channels.own_count(&it).max(1)).sum();
    let is_unanswered = clients().any(|it| it.waiting() > 0);
    let stats = node.member.stats();
    first_broken([
        (connections.clients != clients().filter(|it| it.has_client_slot).count(), "clients"),
        (connections.count() != connections.iter().count(), "connections"),
        (connections.buffer_usage.bytes() != buffered, "buffered bytes"),
        (stats.blocked > connections.iter().filter(|it| it.is_blocking()).count(), "blocked clients"),
        (node.member.running_blocked().0 > stats.waiting + stats.held, "running pops"),
        (is_unanswered && stats.waiting + stats.held + stats.blocked == 0, "unanswered requests"),
        (tracking.clients != clients().filter(|it| it.tracking.is_some()).count(), "tracking clients"),
        (tracking.clients == 0 && tracking.prefixes > 0, "tracked prefixes"),
        (subscriptions > clients().map(|it| it.subscriptions.count()).sum(), "subscriptions"),
    ])
}

/// Whether a leader has nothing else to do, and ought to have logged the expiry of a key.
fn owes_expiry(member: &Member, now: Time) -> bool {
    let (consensus, keyspace) = (member.consensus(), member.keyspace());
    let is_idle = consensus.is_leader()
        && !consensus.doubts_quorum()
        && !member.is_handing_over()
        && member.has_served_version()
        && member.stats().applied == consensus.log().last_index();
    let Some(end_ms) = keyspace.next_cleanup_ms().filter(|_| is_idle) else {
        return false;
    };
    let due_ms = end_ms.max(keyspace.time_ms() + EXPIRY_INTERVAL_MS) + ROUNDING_MS;
    matches!(member.time_report(now), TimeReport::Counted { ms, .. } if ms > due_ms)
}

impl Cluster {
    /// The state of a server that waits for events, and has none.
    pub(crate) fn sleeper(&self, index: usize) -> Option<&Shared> {
        let machine = &self.machines[index];
        let process = machine.process.as_ref().filter(|it| it.sleeps(self.now, machine.alarm.0))?;
        process.shared().filter(|_| !with_network(|network| network.has_events(index)))
    }

    /// Whether a client's request waits for data at its member.
    pub(crate) fn is_blocked(&self, id: ConnectionId) -> bool {
        let client = &self.connections[id];
        self.machines[client.member].process.as_ref().and_then(Process::shared).is_some_and(|shared| {
            let other_end = shared.connections.iter().find(|it| it.from == client.address);
            other_end.is_some_and(|it| shared.node.member.is_blocked(member::ConnectionId(it.id)))
        })
    }

    /// Counts a server's turn, and checks what must hold after each one.
    pub(crate) fn count_turn(&mut self, index: usize) {
        if let Some(what) = self.machines[index].member().and_then(Member::blocked_inconsistency) {
            self.record_violation(format!("at {index}, `{what}` disagrees with the blocked requests"));
        }
        self.note_paused_reads(index);
        let applied = self.applied(index);
        let turns = &mut self.machines[index].duty.vigil.turns;
        *turns = (applied, if turns.0 == applied { turns.1 + 1 } else { 0 });
        if turns.1 > MAX_TURNS_AWAKE {
            self.record_violation(format!("{index} takes turn after turn, and never sleeps"));
        }
    }

    fn note_paused_reads(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if let Some(member) = machine.member() {
            let (now, paused) = (member.consensus().now(), member.paused_connections().map(|id| id.0).collect());
            let vigil = &mut machine.duty.vigil;
            vigil.resumed_at.extend(std::mem::replace(&mut vigil.paused, paused).into_iter().map(|id| (id, now)));
        }
    }

    fn is_near(&self, index: usize, other: usize) -> bool {
        with_network(|network| network.sides[other] == network.sides[index])
            && self.machines.get(other).is_some_and(|machine| machine.node().is_some())
    }

    fn has_majority(&self, index: usize) -> bool {
        let members = self.machines[index].member().map(|member| member.consensus().members());
        members.is_some_and(|members| members.is_quorum(|id| self.is_near(index, usize::from(id.0))))
    }

    /// Call this at each fault and repair, because a majority may come and go between two checks.
    pub(super) fn note_majorities(&mut self) {
        for index in 0..self.machines.len() {
            if self.machines[index].duty.vigil.stranded.is_some() && self.has_majority(index) {
                self.machines[index].duty.vigil.stranded = None;
            }
        }
    }

    /// Checks a server if it sleeps. The last check was `interval` ago.
    pub(crate) fn check_due(&mut self, index: usize, interval: Duration) {
        let Some(member) = self.machines[index].member() else {
            return;
        };
        let has_majority = self.has_majority(index);
        let has_company = (0..self.machines.len()).any(|other| other != index && self.is_near(index, other));
        let is_stopping = self.machines[index].process.as_ref().is_some_and(|it| it.is_stopping());
        let is_asleep = self.sleeper(index).is_some();
        let commit = member.consensus().log().commit_index();
        let vigil = &mut self.machines[index].duty.vigil;
        // A leader that has just been cut off may join it, with new commits. It cannot know yet that they are the last.
        if std::mem::replace(&mut vigil.commit, commit) < commit {
            vigil.stranded = None;
        }
        vigil.stranded = (!has_majority).then(|| vigil.stranded.unwrap_or((self.now, Duration::ZERO)));
        if !is_asleep {
            return;
        }
        vigil.turns.1 = 0;
        vigil.stopping_for += interval * u32::from(is_stopping);
        vigil.stranded.iter_mut().for_each(|(_, slept)| *slept += interval);
        if vigil.stranded.is_some_and(|(_, slept)| slept > GIVE_UP_TIME[usize::from(has_company)]) {
            self.check_stranded(index);
        }
        self.check_work(index, is_stopping);
        self.check_limits(index);
        self.check_sync_wait(index);
        self.check_stale_counts(index, interval);
    }

    /// Checks that a server forgets the subscribers of a member that stays disconnected.
    fn check_stale_counts(&mut self, index: usize, interval: Duration) {
        let Shared { connections, node, .. } = self.sleeper(index).expect("it sleeps");
        let is_connected =
            |id: &u16| connections.iter().any(|it| matches!(it.remote, Remote::Member(from) if from.0 == *id));
        let before = &self.machines[index].duty.vigil.stale_counts;
        let mut counted = node.member.keyspace().channels().counted_members();
        counted.retain(|id| !is_connected(id));
        let time = |id| before.get(&id).map_or(interval, |time| *time + interval);
        let stale = BTreeMap::from_iter(counted.into_iter().map(|id| (id, time(id))));
        if stale.values().any(|time| *time > STALE_COUNT_TIME) {
            self.record_violation(format!("{index} miscounts its subscribers at other members"));
        }
        self.machines[index].duty.vigil.stale_counts = stale;
    }

    /// Checks that a server does not count the time in which its disk was idle as a wait for it.
    fn check_sync_wait(&mut self, index: usize) {
        let node = &self.sleeper(index).expect("it sleeps").node;
        let (now, is_synced) = (node.member.consensus().now(), node.directory.unsynced() == 0);
        let synced_at = self.machines[index].duty.vigil.synced_at;
        if synced_at.is_some_and(|at| node.sync_wait(now) > now.since(at)) {
            self.record_violation(format!("{index} takes an idle disk for a slow one"));
        }
        self.machines[index].duty.vigil.synced_at = is_synced.then_some(now).or(synced_at);
    }

    fn check_work(&mut self, index: usize, is_stopping: bool) {
        let (shared, machine) = (self.sleeper(index).expect("it sleeps"), &self.machines[index]);
        let (member, consensus) = (&shared.node.member, shared.node.member.consensus());
        let neglected = shared.connections.iter().find_map(|it| Some((it.from, neglect(it, shared, consensus.now())?)));
        let is_wait_over = |connection: &Connection| {
            let deadline = connection.client().filter(|it| it.waiting() == 0).and_then(|it| it.wait?.deadline);
            deadline.is_some_and(|at| at + Duration::from_millis(ROUNDING_MS) < machine.member_time(self.now))
        };
        let undone = first_broken([
            (member.stats().applied < consensus.log().commit_index(), "it has entries to apply"),
            (member.must_check_blocked(), "a blocked client may have data"),
            (member.has_outdated_pop(), "it knows whether a served client's pop has committed"),
            (shared.connections.iter().any(is_wait_over), "the timeout of a WAIT has passed"),
            (!is_stopping && owes_expiry(member, machine.member_time(self.now)), "a key has expired"),
            (is_stopping && is_standalone_open(index), "its standalone port is open after SIGTERM"),
            (machine.duty.vigil.stopping_for > STOP_TIME, "SIGTERM has come long ago"),
        ]);
        if let Some((from, what)) = neglected {
            self.blame_address(from, format!("{index} sleeps, although {what}"));
        } else if let Some(what) = undone {
            self.record_violation(format!("{index} sleeps, although {what}"));
        } else if let Some(what) = miscount(shared) {
            self.record_violation(format!("{index} miscounts its {what}"));
        }
    }

    fn check_limits(&mut self, index: usize) {
        let (shared, now) = (self.sleeper(index).expect("it sleeps"), self.machines[index].member_time(self.now));
        let stats = shared.node.member.stats();
        let timeout = self.options.leader_wait_timeout + Duration::from_millis(ROUNDING_MS);
        let is_held_too_long = |it: &&Connection| {
            let resumed_at = self.machines[index].duty.vigil.resumed_at.get(&it.id).copied();
            let since = it.client().and_then(|client| resumed_at.max(Some(client.waiting_since()?)));
            stats.waiting == 0 && !it.is_blocking() && since.is_some_and(|since| now.since(since) > timeout)
        };
        let excess = first_broken([
            (stats.held > self.options.max_held_requests, "requests that wait for a leader"),
            (shared.connections.buffer_usage.requests > shared.settings.max_buffer_bytes, "buffered requests"),
        ]);
        let overdue = shared.connections.iter().find(is_held_too_long).map(|it| it.from);
        if let Some(from) = overdue {
            self.blame_address(from, format!("{index} lets a request wait for a leader beyond its timeout"));
        } else if let Some(what) = excess {
            self.record_violation(format!("{index} exceeds its limit for {what}"));
        }
    }

    /// Checks that no reply of a member is due while all servers sleep, and their disks and the network are idle.
    pub(crate) fn check_nobody_waits_idly(&mut self, index: usize) {
        // A leader with a small inbox drops parcels, and their origins notice that with their next probes.
        if BUDGET_SEED.get().is_some() {
            return;
        }
        // An election and its first commit wait for timers. The deadlines for replies still hold.
        if let Some(consensus) = self.machines[index].member().map(|member| member.consensus())
            && let Some(committed) = consensus.log().id_at(consensus.log().commit_index())
            && (consensus.leader().is_none() || committed.term < consensus.term())
        {
            return;
        }
        let is_idle = |(index, machine): (usize, &Machine)| {
            machine.process.is_none() || self.sleeper(index).is_some() && machine.disk.next_event_at() == Duration::MAX
        };
        let is_due =
            |id: &ConnectionId| self.connections[*id].member == index && self.connections[*id].is_due(self.now);
        let due = self.connections.open_ids().find(is_due);
        if with_network(|network| network.next_arrival()) > self.now + Duration::from_millis(1)
            && self.machines.iter().enumerate().all(is_idle)
            && let Some(id) = due
        {
            self.blame(id, "a request waits, although all members are idle".to_owned());
        }
    }

    /// A member that has lacked a majority for long says so, and has sent away the clients that would wait in vain.
    fn check_stranded(&mut self, index: usize) {
        self.coverage.count(Case::GivenUp);
        let (shared, machine) = (self.sleeper(index).expect("it sleeps"), &self.machines[index]);
        let (since, _) = machine.duty.vigil.stranded.expect("it is stranded");
        let kept = shared.connections.iter().find(|it| {
            let is_stranded = it.client().is_some_and(|client| {
                let has_news = client.tracking.is_some() || client.subscriptions.count() > 0;
                it.is_standalone || has_news || client.needs_leader && !client.is_readonly && shared.node.has_led()
            });
            is_stranded && !it.is_closing && machine.true_time(it.since) < since + SECOND
        });
        let (is_confident, _) = enter(machine.host, || shared.node.problem().is_none() || shared.node.leads());
        let what = format!("{index} has had no majority since {since:?}");
        if let Some(from) = kept.map(|it| it.from) {
            self.blame_address(from, format!("{what}, but keeps its client"));
        } else if is_standalone_open(index) || is_confident {
            self.record_violation(format!("{what}, but is ready, claims to lead, or takes clients"));
        }
    }
}

fn is_standalone_open(index: usize) -> bool {
    with_network(|network| network.is_listening(address(index, STANDALONE_PORT)))
}
