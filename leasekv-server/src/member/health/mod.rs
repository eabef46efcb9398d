//! Detects that a voting follower's link to the leader is too poor to serve clients. Such a follower is *degraded*: it
//! closes its standalone port and fails `/ready`, so that its clients move to another member. In this module, *link*
//! means the connections to the leader in both directions.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A follower sends *probes* to the leader, and the leader responds to each with an *echo*.
//! - An echo is *late* after 1.5 s, and *overdue* after 5 s. Both limits grow with the load (see below).
//! - A follower's own *state* is healthy, suspect or degraded. It starts as healthy, and the steps below change it.
//! - A follower is *well* while its data is fresh and its last echoed probe is under 1.5 s old.
//! - A *healthy peer* is another voting follower that has recently reported that it is well and serves clients. The
//!   term does not refer to that peer's state: a follower stops reporting long before it becomes suspect.
//!
//! # Problem
//!
//! A link with heavy packet loss, little bandwidth or a wrong MTU can still carry heartbeats. Raft then sees no fault,
//! while forwarded requests hang. But a slow link is not always a reason to close the port. If the cause is load or a
//! busy leader, the clients would find the same delay at the next member, which would close its port too.
//!
//! # Method
//!
//! The follower sends [`probes`], and the leader echoes them. A follower whose echoes are prompt and whose data is
//! fresh says so to the other followers, in a *health report*. The senders of recent reports are the *healthy peers*.
//!
//! Delay that load explains is not counted. A load of `n` bytes gets an *allowance* of `n / (83 kB/s)`:
//!
//! ```text
//! overdue  =  age of the oldest unanswered probe  >=  5 s + allowance(requests queued ahead of that probe)
//! ```
//!
//! 1. A healthy follower becomes *suspect* when an echo is overdue. It is healthy again as soon as no echo is overdue.
//!    It is also healthy again once it has received 415 kB from the leader since it became suspect. That much data
//!    takes 5 s at 83 kB/s, so the link is busy and not faulty.
//! 2. A suspect follower becomes degraded after another 5 s. That timer runs only while the follower is connected to
//!    the leader, and the leader and the healthy peers form a majority. Peers that report queueing delay do not count
//!    here. Their delay suggests that the leader's network interface is saturated. TCP can then share the bandwidth so
//!    unevenly that one follower starves although its link has no fault.
//! 3. After five reconnects without an echo, load no longer explains anything: the allowance is zero, and peers with
//!    queueing delay count too. The reason is that load alone causes no reconnects: a connection is replaced only after
//!    it has delivered nothing for 2 s.
//! 4. With a wrong MTU, small probes get through although requests do not. To detect that, a follower can probe only
//!    once a second, and send a probe that is padded to 16 KiB before the small one. TCP delivers in order, so if a
//!    wrong MTU blocks the padded probe, the small one is not echoed either. The follower does this while it is
//!    degraded. It also does this if it has reconnected since the last echo, and a probe has waited for 1.5 s. Both
//!    cases require that the leader and the healthy peers, with or without queueing delay, form a majority.
//! 5. A degraded follower recovers after 5 s in which its data was fresh and its last echoed probe was under 3 s old.
//!    It also recovers when the cluster needs it: when it is elected, or when the leader and the healthy peers have
//!    formed no majority for 20 s. Unlike in step 2, peers with queueing delay count here.
//!
//! For example, take a follower that stays connected, but gets no more echoes and little other data. With no requests
//! queued, it is suspect after 5 s and degraded after 10 s. With 830 kB queued, the allowance is 10 s, so it is suspect
//! after 15 s and degraded after 20 s.
//!
//! # Why it is safe
//!
//! A follower becomes degraded only while a majority without it is serving clients, so its clients have somewhere to
//! go. A fault that delays all members, such as a stalled leader, stops the health reports. A follower stops reporting
//! 1.5 s after its last echoed probe, and a report is valid for 3 s. So all reports expire before any echo is overdue,
//! and such a fault degrades no member.
//!
//! # Limits
//!
//! A steady fault is detected early enough for HAProxy to send new clients elsewhere within 30 s. Other faults take
//! longer, and the port may flap:
//!
//! - With packet loss, each echo that gets through restarts the detection, and five seconds of prompt echoes reopen the
//!   port. With light traffic, the port can stay open for over a minute even at 30 % loss. Loss can also delay the
//!   detection of a wrong MTU.
//! - A fault is noticed only when traffic suffers from it, which takes long if the bandwidth is only slightly too low.
//!   If the bandwidth is too low only for the requests of this member's own clients, the port opens again once those
//!   clients have left.
//!
//! A slow disk and long commands do not make a member degraded. Nor does a network partition. A partition closes the
//! port by another rule, because the member has no leader. When the partition heals, the port opens as soon as the
//! member has caught up, without the 5 s of step 5. A learner is never degraded, because its clients may have no other
//! member.

mod probes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::replace;
use std::time::Duration;

use super::log::MAX_TURN_GAP;
use super::message::Message;
use leasekv::consensus::{Members, Term, Time};
use leasekv::id::Id;
use probes::LinkMeasurements;

/// An echo is *late* after this long. This is less than the 2 s after which a stalled connection is replaced.
const LATE_AFTER: Duration = Duration::from_millis(1_500);
/// An echo is *overdue* after this long, plus the allowance for load.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);
/// How long echoes must stay overdue before the follower is degraded.
const DEGRADED_AFTER: Duration = Duration::from_secs(5);
/// The allowance per byte of load, which equals 83 kB/s. A link that is at least this fast counts as busy and not as
/// faulty, however long its queue is.
const TIME_PER_BYTE: Duration = Duration::from_micros(12);
/// After this many reconnects without an echo, there is no allowance for load. Each direction counts separately, so two
/// resets of both connections count as four, and stay below this limit.
const MAX_RECONNECTS: u8 = 5;
/// How long a degraded follower must meet the conditions for recovery without interruption.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// For recovery, the last echoed probe must be younger than this. The value covers the interval between padded probes,
/// and their round trip on a slow link.
const RECOVERY_ECHO_AGE: Duration = Duration::from_secs(3);
/// How long a follower stays degraded while it has too few healthy peers. It does not recover at once, because the
/// peers may be fine, and only their health reports may have been lost on the same poor network.
const DEGRADED_WITHOUT_HEALTHY_PEERS: Duration = Duration::from_secs(20);
/// A follower that [may soon be degraded](HealthCheck::is_late) wakes no blocked pops, such as `BLPOP`. That ends this
/// long after the follower was last well. If it is not degraded by then, it may stay slow indefinitely, and the blocked
/// clients must not wait forever.
const MAX_LATE: Duration = Duration::from_secs(15);

/// A follower is *well* while its data is fresh, and its last echoed probe is younger than this. Only then does it send
/// health reports.
const WELL_ECHO_AGE: Duration = Duration::from_millis(1_500);
/// A follower sends no health reports while a request of its clients has been waiting for this long.
const UNHEALTHY_REQUEST_AGE: Duration = Duration::from_secs(5);
/// A health report indicates queueing delay if the average round trip exceeds the shortest one by more than this.
const REPORTED_QUEUE_TIME: Duration = Duration::from_millis(50);
/// How often a follower sends health reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a received health report stays valid.
const REPORT_TTL: Duration = Duration::from_secs(3);
// If the leader stops, all health reports must have expired by the time that echoes become overdue.
const _: () = assert!(WELL_ECHO_AGE.as_millis() + REPORT_TTL.as_millis() < OVERDUE_AFTER.as_millis());

/// The inputs of the health check in one turn of the event loop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn<'a> {
    pub now: Time,
    pub members: &'a Members,
    /// Whether this member's data is recent, because it keeps up with the leader's log.
    pub is_fresh: bool,
    /// Whether this member's standalone port is open, and its disk works.
    pub is_serving: bool,
    /// The total size of the unanswered requests of this member's standalone clients.
    pub request_bytes: usize,
    /// The age of the oldest of those requests.
    pub request_age: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Healthy,
    /// An echo is overdue. `overdue_for` is the time counted towards degradation so far. `bytes_before` is the link's
    /// `received_bytes` at the moment when this state began.
    Suspect { overdue_for: Duration, bytes_before: u64 },
    /// The follower is degraded. `last_unfit_at` is the last time at which it did not meet the conditions for recovery.
    /// `had_healthy_peers_at` is the last time at which the leader and the healthy peers formed a majority.
    Degraded { last_unfit_at: Time, had_healthy_peers_at: Time },
}

/// Whether the leader and the healthy peers form a majority without this voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum HealthyPeers {
    /// They form no majority, or this member is not a voter.
    #[default]
    TooFew,
    /// They form a majority, but only if peers that report queueing delay are counted. The leader's link may then be
    /// saturated, and TCP can share its bandwidth very unevenly. This is enough for a follower to stay degraded, but
    /// not to become degraded.
    EnoughButDelayed,
    /// They form a majority even without the peers that report queueing delay. After [`MAX_RECONNECTS`] reconnects
    /// without an echo, a majority that needs those peers is `Enough` too.
    Enough,
}

impl State {
    /// Returns the state after a turn. `step` is the time since the previous turn.
    fn next(
        self,
        link: &LinkMeasurements,
        healthy_peers: HealthyPeers,
        is_fresh: bool,
        step: Duration,
        now: Time,
    ) -> State {
        match self {
            State::Degraded { last_unfit_at, had_healthy_peers_at } => {
                let last_unfit_at =
                    if is_fresh && link.has_echo_within(RECOVERY_ECHO_AGE, now) { last_unfit_at } else { now };
                let had_healthy_peers_at =
                    if healthy_peers == HealthyPeers::TooFew { had_healthy_peers_at } else { now };
                match now.since(last_unfit_at) >= RECOVERY_TIME
                    || now.since(had_healthy_peers_at) >= DEGRADED_WITHOUT_HEALTHY_PEERS
                {
                    true => State::Healthy,
                    false => State::Degraded { last_unfit_at, had_healthy_peers_at },
                }
            }
            // A long gap between turns means that this process was paused, so the echoes may simply be waiting unread
            // in a socket.
            _ if step > MAX_TURN_GAP || !has_waited(link, OVERDUE_AFTER, now) => State::Healthy,
            State::Healthy => State::Suspect { overdue_for: Duration::ZERO, bytes_before: link.received_bytes },
            // The link has delivered so much data that it is busy, not faulty.
            State::Suspect { bytes_before, .. }
                if allowance(link, link.received_bytes - bytes_before) >= DEGRADED_AFTER =>
            {
                State::Healthy
            }
            // Pause the timer in two cases. With too few healthy peers, the clients may have no better member. With no
            // connection to the leader, this is a partition. A partition closes the port anyway, and the port should
            // reopen as soon as the partition heals, without a time for recovery.
            State::Suspect { .. } if healthy_peers != HealthyPeers::Enough || !link.is_open => self,
            State::Suspect { overdue_for, bytes_before } if overdue_for + step < DEGRADED_AFTER => {
                State::Suspect { overdue_for: overdue_for + step, bytes_before }
            }
            State::Suspect { .. } => State::Degraded { last_unfit_at: now, had_healthy_peers_at: now },
        }
    }
}

/// Whether the link has reconnected so often without an echo that load cannot be the cause.
fn keeps_breaking(link: &LinkMeasurements) -> bool {
    link.reconnects >= MAX_RECONNECTS
}

/// The allowance for a load of `bytes`: how much delay that load explains.
fn allowance(link: &LinkMeasurements, bytes: u64) -> Duration {
    if keeps_breaking(link) { Duration::ZERO } else { TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX) }
}

/// Whether the oldest unanswered probe has waited for `time`, plus the allowance for the requests ahead of it.
fn has_waited(link: &LinkMeasurements, time: Duration, now: Time) -> bool {
    link.oldest_unanswered().is_some_and(|probe| now.since(probe.sent_at) >= time + allowance(link, probe.bytes_ahead))
}

/// The last health report from a peer.
#[derive(Debug)]
struct HealthReport {
    at: Time,
    has_delay: bool,
}

/// This member's health check.
#[derive(Debug, Default)]
pub(crate) struct HealthCheck {
    seed: u64,
    state: State,
    /// The link to the last known leader; `None` if this member was the last leader, or has known none.
    link: Option<LinkMeasurements>,
    reports: BTreeMap<Id, HealthReport>,
    healthy_peers: HealthyPeers,
    /// When this member's next health report is due.
    report_at: Time,
    last_turn: Time,
    /// When this member was last well, and how many bytes the link had received by then.
    last_well: (Time, u64),
}

impl HealthCheck {
    pub(super) fn new(seed: u64) -> HealthCheck {
        HealthCheck { seed, ..HealthCheck::default() }
    }

    /// Returns the leader's ID if this member is degraded.
    pub(crate) fn leader_if_degraded(&self) -> Option<Id> {
        self.link.as_ref().filter(|_| matches!(self.state, State::Degraded { .. })).map(|link| link.leader)
    }

    /// Whether the last round trip took at least `limit`, or a probe has waited that long beyond its allowance. `limit`
    /// is capped at [`LATE_AFTER`]. The health of the peers does not matter here.
    pub(crate) fn is_slow(&self, limit: Duration, term: Term, now: Time) -> bool {
        let limit = limit.min(LATE_AFTER);
        self.link_in(term).is_some_and(|link| link.round_trip >= limit || has_waited(link, limit, now))
    }

    /// Whether this voter may soon be degraded. The member then wakes no blocked pop, such as `BLPOP`, because the
    /// popped element would be lost if the connection were closed before the reply. All of these must hold:
    ///
    /// - The voter has enough healthy peers.
    /// - An echo is late by more than the queued requests explain.
    /// - The link is not merely busy with data from the leader. It counts as busy if it has delivered more than 83 kB/s
    ///   on average since the voter was last well, unless it has had [`MAX_RECONNECTS`] reconnects without an echo.
    /// - The time since the voter was last well is less than [`MAX_LATE`].
    pub(crate) fn is_late(&self, term: Term, now: Time) -> bool {
        let (well_at, bytes_before) = self.last_well;
        self.link_in(term).is_some_and(|link| {
            self.healthy_peers == HealthyPeers::Enough
                && has_waited(link, LATE_AFTER, now)
                && (allowance(link, link.received_bytes - bytes_before)..MAX_LATE).contains(&now.since(well_at))
        })
    }

    /// When this member sent the last probe that the leader of `term` has echoed; `None` before the first echo. The
    /// leader's messages arrive in order, so the leader sent each later Raft message after that time. The member uses
    /// this to bound how stale its data is.
    pub(crate) fn echoed_probe_sent_at(&self, term: Term) -> Option<Time> {
        self.link_in(term)?.echoed_sent_at
    }

    /// Records that this member is the leader, which is never degraded.
    pub(super) fn lead(&mut self) {
        (self.link, self.state) = (None, State::Healthy);
    }

    /// Starts new measurements if `term` is new. A degraded member stays degraded under a new leader, because the fault
    /// may be at its own end of the link.
    pub(super) fn follow(&mut self, leader: Id, term: Term, now: Time) {
        if self.link_in(term).is_none() {
            (self.link, self.last_well) = (Some(LinkMeasurements::new(leader, term, self.seed)), (now, 0));
        }
    }

    fn link_in(&self, term: Term) -> Option<&LinkMeasurements> {
        self.link.as_ref().filter(|link| link.term == term)
    }

    /// Calls `note` with the link if `peer` is the leader. Links to other peers are not measured.
    fn measure(&mut self, peer: Id, note: impl FnMut(&mut LinkMeasurements)) {
        self.link.iter_mut().filter(|link| link.leader == peer).for_each(note);
    }

    pub(super) fn note_links(&mut self, is_linked: impl Fn(Id) -> bool) {
        self.link.iter_mut().for_each(|link| link.is_open = is_linked(link.leader));
    }

    /// Records that a connection to or from `peer` was replaced.
    pub(crate) fn note_reconnect(&mut self, peer: Id) {
        self.measure(peer, |link| link.reconnects = link.reconnects.saturating_add(1));
    }

    pub(crate) fn note_bytes(&mut self, peer: Id, bytes: usize, partial: usize) {
        self.measure(peer, |link| link.note_bytes(bytes, partial));
    }

    pub(super) fn note_echo(&mut self, from: Id, number: u64, now: Time) {
        self.measure(from, |link| link.note_echo(number, now));
    }

    pub(super) fn note_report(&mut self, from: Id, term: Term, has_delay: bool, now: Time) {
        if self.link_in(term).is_some() {
            self.reports.insert(from, HealthReport { at: now, has_delay });
        }
    }

    pub(super) fn forget_report(&mut self, from: Id) {
        self.reports.remove(&from);
    }

    /// Updates the state, and sends any probe or health report that is due. Call this in each turn. No timer is needed,
    /// because heartbeats and pings cause enough turns.
    pub(super) fn update(&mut self, turn: Turn<'_>, outbox: &mut Vec<(Id, Message)>) {
        let Turn { now, members, .. } = turn;
        let step = now.since(replace(&mut self.last_turn, now));
        let Some(link) = &mut self.link else {
            return;
        };
        self.reports.retain(|_, report| now.since(report.at) < REPORT_TTL);
        self.healthy_peers = count_healthy_peers(&self.reports, members, link);
        self.state = self.state.next(link, self.healthy_peers, turn.is_fresh, step, now);

        // With a wrong MTU, small probes get through on each new connection, and would hide the fault. A padded probe
        // stalls such a link, so padding is used only while the cluster has a majority without this member.
        let has_stalled =
            link.reconnects > 0 && link.oldest_unanswered().is_some_and(|probe| now.since(probe.sent_at) >= LATE_AFTER);
        let is_padded =
            self.healthy_peers != HealthyPeers::TooFew && (has_stalled || matches!(self.state, State::Degraded { .. }));
        link.probe(is_padded, turn.request_bytes as u64, now, outbox);

        if !turn.is_fresh || !link.has_echo_within(WELL_ECHO_AGE, now) {
            return;
        }
        self.last_well = (now, link.received_bytes);
        let is_healthy_peer =
            members.is_voter(members.own_id()) && turn.is_serving && turn.request_age < UNHEALTHY_REQUEST_AGE;
        if is_healthy_peer && self.report_at <= now {
            self.report_at = now + REPORT_INTERVAL;
            let others = members.peers().iter().filter(|id| **id != link.leader && members.is_voter(**id));
            let has_delay = link.queue_time > REPORTED_QUEUE_TIME;
            outbox.extend(others.map(|id| (*id, Message::HealthReport { term: link.term, has_delay })));
        }
    }
}

fn count_healthy_peers(
    reports: &BTreeMap<Id, HealthReport>,
    members: &Members,
    link: &LinkMeasurements,
) -> HealthyPeers {
    let is_majority = |counts: fn(&HealthReport) -> bool| {
        members.is_quorum(|id| id == link.leader || reports.get(&id).is_some_and(counts))
    };
    if !members.is_voter(members.own_id()) || !is_majority(|_| true) {
        HealthyPeers::TooFew
    } else if keeps_breaking(link) || is_majority(|report| !report.has_delay) {
        HealthyPeers::Enough
    } else {
        HealthyPeers::EnoughButDelayed
    }
}
