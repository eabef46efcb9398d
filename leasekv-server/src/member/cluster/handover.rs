//! Hands the leadership to another member: for a shutdown, for the leader's removal, because the leader's disk does not
//! work, or at an operator's request.
//!
//! A hand-over is Raft's leadership transfer, with some preparation:
//!
//! 1. The leader stops proposing new requests, and answers those that are already in its log.
//! 2. It logs the current time. Keys expire by the timestamps in the log, so the successor could otherwise expire them
//!    late.
//! 3. It asks a voter that has the whole log to start an election, and gives up its lease. It repeats the request until
//!    another member leads, or the hand-over times out.
//!
//! A leader with a low-bandwidth connection may have a *backlog* of uncommitted entries that takes minutes to send. If
//! an operator asks such a leader to hand over, and a normal transfer does not succeed in time, the leader *withdraws*:
//! it steps down and closes its *links*, the connections to its peers, so that the others hold an election as after a
//! crash. The links must close because the appends that are queued on them would delay that election. The old leader
//! would then win again, because it has the longest log.
//!
//! During a hand-over, writes pause for up to seven round trips to the successor.

use std::time::Duration;

use ::log::warn;

use super::goal::GoalError;
use crate::member::clients::Requests;
use crate::member::log::Core;
use crate::member::peers::Peers;
use crate::member::peers::handshake::DiskState;
use leasekv::consensus::{Index, Term, Time};
use leasekv::id::Id;

/// The retry interval for a leadership transfer. With fast disks and a fast network, the successor is usually elected
/// within this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// After asking a successor, the leader also waits for this many round trips before it retries. The successor needs
/// that time to store its own vote and to request this member's vote. The age of the last entry serves as the estimate
/// of a round trip.
const ROUND_TRIPS_TO_WAIT: u32 = 3;
/// A *failover* is a hand-over to any voter, as opposed to a named one. If the old leader is re-elected within this
/// time after a failover was requested, it hands over again.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time between two hand-overs because of the disk. Each failed attempt makes clients wait.
const BROKEN_DISK_INTERVAL: Duration = Duration::from_secs(10);
/// A leader has a *backlog* if its link is too slow to deliver its uncommitted entries. This is the minimum size of
/// those entries. If fewer bytes are slow to commit, the cause is the followers and not the leader's bandwidth.
const MIN_BACKLOG_BYTES: usize = 16 << 10;
/// How long a leader with a backlog tries to commit it, before it withdraws.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// A hand-over by a leader with a backlog is cancelled if the operator's command does not repeat its request for this
/// long. The time is generous, because that request may have to cross the slow link too.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// A withdrawal ends after this time even if the others have elected nobody.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The age of a leader's oldest uncommitted entry. Zero if there is none, or this member does not lead.
pub(crate) fn commit_wait(core: &Core, now: Time) -> Duration {
    let log = core.consensus.log();
    let since = log.held_since(log.commit_index().next()).filter(|_| core.consensus.is_leader());
    since.map_or(Duration::ZERO, |since| now.since(since))
}

/// If this leader has a backlog and may withdraw, returns the voters that could succeed it, each with its match index.
/// Those are the voters that are connected in both directions. Otherwise the result is empty.
///
/// A leader may withdraw if its commits take longer than disk syncs can explain, and the others form a majority without
/// it.
pub(crate) fn successors_despite_backlog(peers: &Peers, core: &Core) -> impl Iterator<Item = (Id, Index)> {
    let consensus = &core.consensus;
    let limit = consensus.options().timing.quorum_doubt + 3 * consensus.sync_time();
    let uncommitted = consensus.log().entries_from(consensus.log().commit_index().next());
    let bytes: usize = uncommitted.filter_map(|entry| entry.command()).map(|batch| batch.requests.len()).sum();
    // Require a commit in this term, because a new leader's oldest entries may have waited under its predecessor.
    let has_backlog = consensus.is_up_to_date() && commit_wait(core, core.now()) >= limit && bytes >= MIN_BACKLOG_BYTES;
    // Do not withdraw if a quorum has recently confirmed the leadership. Followers respond even while they sync, so a
    // recent response shows that the delay comes from their disks, and not from the leader's link.
    let may_withdraw = has_backlog && !consensus.has_confirmed(core.now() - limit) && peers.are_others_a_majority();
    consensus
        .match_indices()
        .filter(move |(id, _)| may_withdraw && consensus.members().is_voter(*id) && peers.is_linked(*id))
}

/// Why this member gives up the leadership. While it does, new writes wait for the next leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    /// The process is shutting down. This hand-over has no timeout, and ends when the process exits.
    Shutdown,
    /// The leader is being removed. At `ends_at` it steps down even if no other member has taken over.
    Removal { ends_at: Time },
    /// The leadership moves, but the member stays in the cluster: at an operator's request, or because of its disk.
    Transfer {
        ends_at: Time,
        /// The successor; `None` if any voter will do.
        to: Option<Id>,
    },
}

impl Handover {
    fn ends_at(self) -> Option<Time> {
        match self {
            Handover::Shutdown => None,
            Handover::Removal { ends_at } | Handover::Transfer { ends_at, .. } => Some(ends_at),
        }
    }

    /// Extends the timeout to at least `until`.
    fn prolong(&mut self, until: Time) {
        if let Handover::Removal { ends_at } | Handover::Transfer { ends_at, .. } = self {
            *ends_at = until.max(*ends_at);
        }
    }
}

/// A pending request to hand over to any voter. No operator's command repeats such a request, so the member itself
/// retries it if it is re-elected.
#[derive(Clone, Copy, Debug)]
struct Failover {
    /// The term of the last attempt.
    term: Term,
    until: Time,
}

/// The state of this member's hand-over, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Succession {
    handover: Option<Handover>,
    /// When the current hand-over began.
    began_at: Time,
    /// Until when the leader waits for the voter that it last asked to take over. `None` if it has asked nobody in this
    /// hand-over, and so has not given up its lease.
    asked_until: Option<Time>,
    failover: Option<Failover>,
    /// When this member last began a hand-over because of its disk; `None` while the disk works.
    disk_handover_at: Option<Time>,
    /// When the current withdrawal times out; `None` if this member has not withdrawn.
    withdrawn_until: Option<Time>,
}

impl Succession {
    /// Whether a hand-over is in progress. During a shutdown, this is also `true` on a member that does not lead.
    pub(crate) fn is_resigning(&self) -> bool {
        self.handover.is_some()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.handover == Some(Handover::Shutdown)
    }

    /// Whether this member is shutting down, and is the only voter.
    pub(crate) fn is_stopping_alone(&self, core: &Core) -> bool {
        self.is_stopping() && core.consensus.members().is_sole_voter()
    }

    fn begin(&mut self, handover: Handover, now: Time) {
        if self.handover.replace(handover).is_none() {
            (self.began_at, self.asked_until) = (now, None);
        }
    }

    pub(crate) fn begin_shutdown(&mut self, now: Time) {
        self.begin(Handover::Shutdown, now);
    }

    pub(crate) fn begin_removal(&mut self, timeout: Duration, now: Time) {
        self.begin(Handover::Removal { ends_at: now + timeout }, now);
    }

    /// Does nothing unless this member leads, and is not handing over already.
    pub(crate) fn begin_transfer(&mut self, to: Option<Id>, timeout: Duration, core: &Core) {
        if core.consensus.is_leader() && !self.is_resigning() {
            let now = core.now();
            self.begin(Handover::Transfer { ends_at: now + timeout, to }, now);
            let until = self.failover.map_or(now + FAILOVER_TIMEOUT, |it| it.until);
            self.failover = to.is_none().then_some(Failover { term: core.consensus.term(), until });
        }
    }

    /// Handles a request to replace a leader that has [a backlog](successors_despite_backlog). The leader first tries a
    /// normal transfer. If the request is still being repeated after [`DRAIN_TIME`], it withdraws.
    pub(crate) fn hand_over_despite_backlog(&mut self, to: Id, core: &mut Core) {
        let now = core.now();
        self.begin_transfer(Some(to), REQUEST_TIMEOUT, core);
        let Some(transfer @ Handover::Transfer { .. }) = &mut self.handover else {
            return;
        };
        transfer.prolong(now + REQUEST_TIMEOUT);
        if now.since(self.began_at) >= DRAIN_TIME {
            warn!("stepping down without a hand-over, because the others receive this leader's entries too slowly");
            core.consensus.step_down();
            self.withdrawn_until = Some(now + WITHDRAWAL_TIMEOUT);
        }
    }

    /// Whether this member has stepped down because of a backlog, and must keep its links closed.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn_until.is_some()
    }

    /// Begins a hand-over if this leader's disk does not work, and the other voters form a majority without it.
    pub(crate) fn hand_over_if_disk_broken(&mut self, peers: &Peers, timeout: Duration, core: &Core) {
        let now = core.now();
        if peers.disk(core.id()) == DiskState::Works {
            self.disk_handover_at = None;
        } else if self.disk_handover_at.is_none_or(|at| now.since(at) >= BROKEN_DISK_INTERVAL)
            && self.check_transfer(core).is_ok()
            && peers.are_others_a_majority()
        {
            warn!("handing over the leadership because of this member's disk");
            self.disk_handover_at = Some(now);
            self.begin_transfer(None, timeout, core);
        }
    }

    /// Hands over again if this member was re-elected in place of its successor. That can happen while the successor's
    /// links are still opening.
    pub(crate) fn continue_failover(&mut self, timeout: Duration, core: &Core) {
        let consensus = &core.consensus;
        let has_successor = consensus.leader().is_some() && !consensus.is_leader();
        self.failover.take_if(|it| has_successor || it.until <= consensus.now());
        if self.failover.is_some_and(|it| it.term < consensus.term()) && self.check_transfer(core).is_ok() {
            self.begin_transfer(None, timeout, core);
        }
    }

    /// Checks that this member is in a position to begin a leadership transfer.
    pub(crate) fn check_transfer(&self, core: &Core) -> Result<(), GoalError> {
        let consensus = &core.consensus;
        if consensus.members().is_sole_voter() {
            Err(GoalError::Refused(format!("member {} is the only one with a vote, so no other can lead", core.id())))
        } else if !consensus.is_leader() || !consensus.is_up_to_date() || self.is_resigning() {
            Err(GoalError::Waiting("a leader has to be elected".to_owned()))
        } else if consensus.doubts_quorum() {
            Err(GoalError::Waiting("a leader with a majority is needed".to_owned()))
        } else {
            Ok(())
        }
    }

    /// Starts or retries the leadership transfer, and ends a hand-over that has succeeded or taken too long.
    pub(crate) fn advance(&mut self, core: &mut Core, requests: &Requests) {
        let now = core.now();
        self.withdrawn_until.take_if(|until| *until <= now || core.consensus.leader().is_some());
        let is_over = |it: &mut Handover| it.ends_at().is_some_and(|at| at <= now || !core.consensus.is_leader());
        match self.handover.take_if(is_over) {
            // A leader that has not asked anybody to take over still has its lease, so it can simply keep leading.
            Some(Handover::Transfer { .. }) if self.asked_until.is_none() => {}
            Some(_) => core.consensus.step_down(),
            None => {}
        }
        // Try in every iteration of the event loop, so that a successor is asked as soon as it has acknowledged the
        // last entry.
        if !self.has_finished_work(core, requests) || self.asked_until > Some(now) {
            return;
        }
        let is_asking = match self.handover {
            Some(Handover::Transfer { to: Some(to), .. }) => core.consensus.transfer_leadership_to(to),
            _ => core.consensus.transfer_leadership(),
        };
        if is_asking {
            let log = core.consensus.log();
            let round_trip = log.held_since(log.last_index()).map_or(Duration::ZERO, |at| now.since(at));
            let until = now + RETRY_INTERVAL + ROUND_TRIPS_TO_WAIT * round_trip;
            // Only the first attempt extends the timeout. Otherwise the retries could go on forever.
            if let (None, Some(handover)) = (self.asked_until.replace(until), &mut self.handover) {
                handover.prolong(until);
            }
        }
    }

    /// Whether this leader is handing over, has answered all requests in its log, and has logged the current time for
    /// the next leader.
    fn has_finished_work(&self, core: &Core, requests: &Requests) -> bool {
        self.is_resigning()
            && core.leadership.term().is_some()
            && !requests.has_proposed()
            && !self.must_inform_successor(core)
    }

    /// Whether this leader must log the current time before it hands over the leadership. The next leader estimates the
    /// time as the last entry's timestamp plus the time since that entry arrived. If the entry was already old when it
    /// arrived, the estimate would be too low, and keys would expire late.
    ///
    /// The time is logged only once per hand-over. If each attempt added an entry, a successor with a long round trip
    /// would never have the whole log.
    pub(crate) fn must_inform_successor(&self, core: &Core) -> bool {
        let (consensus, log) = (&core.consensus, core.consensus.log());
        self.is_resigning()
            && !consensus.members().is_sole_voter()
            && log.held_since(log.last_index()) < Some(self.began_at)
    }

    /// When [`advance`](Self::advance) must next be called, for a retry or for the timeout. `None` without a hand-over.
    pub(crate) fn deadline(&self, core: &Core, requests: &Requests) -> Option<Time> {
        let now = core.now();
        let retry_at = self.asked_until.filter(|at| *at > now).unwrap_or(now + RETRY_INTERVAL);
        self.has_finished_work(core, requests).then_some(retry_at).into_iter().chain(self.handover?.ends_at()).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Member;
    use crate::member::tests::machines::upgraded_cluster;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Lets `act` use a leader that hears nothing more. It also gets the time, and another voter.
    fn with_leader(act: impl FnOnce(&mut Member, Time, Id)) {
        let mut machines = upgraded_cluster(3);
        let position = machines.leader();
        let leader = machines.member_mut(position);
        let (now, other) = (leader.core.now(), leader.core.consensus.members().other_voters()[0]);
        act(leader, now, other);
    }

    fn advance(Member { succession, core, requests, .. }: &mut Member, now: Time) {
        core.set_clock(now);
        succession.advance(core, requests);
    }

    #[test]
    fn a_leader_with_a_backlog_withdraws_five_seconds_into_the_transfer_and_for_five_seconds() {
        with_leader(|leader, began, other| {
            let states = [0, 3_000, 4_999, 5_000].map(|after| {
                advance(leader, began + ms(after));
                leader.succession.hand_over_despite_backlog(other, &mut leader.core);
                (leader.consensus().is_leader(), leader.is_withdrawn())
            });
            assert_eq!(states, [(true, false), (true, false), (true, false), (false, true)]);
            for (after, is_withdrawn) in [(9_999, true), (10_000, false)] {
                advance(leader, began + ms(after));
                assert_eq!(leader.is_withdrawn(), is_withdrawn, "{after} ms");
            }
        });
    }

    #[test]
    fn a_leader_with_a_backlog_goes_on_four_seconds_after_the_operators_last_request() {
        with_leader(|leader, began, other| {
            for after in [1, 2_000] {
                advance(leader, began + ms(after));
                leader.succession.hand_over_despite_backlog(other, &mut leader.core);
            }
            for (after, is_resigning) in [(5_999, true), (6_000, false)] {
                advance(leader, began + ms(after));
                assert_eq!((leader.succession.is_resigning(), leader.consensus().is_leader()), (is_resigning, true));
            }
        });
    }

    #[test]
    fn at_its_timeout_a_leader_that_has_asked_nobody_steps_down_only_for_its_removal() {
        for is_removal in [false, true] {
            with_leader(|leader, now, other| {
                advance(leader, now + ms(1));
                match is_removal {
                    true => leader.succession.begin_removal(ms(1_000), now + ms(1)),
                    false => leader.succession.begin_transfer(Some(other), ms(1_000), &leader.core),
                }
                assert_eq!(leader.succession.deadline(&leader.core, &leader.requests), Some(now + ms(1_001)));
                let leads = [1_000, 1_001].map(|after| {
                    advance(leader, now + ms(after));
                    leader.consensus().is_leader()
                });
                assert_eq!((leads, leader.succession.is_resigning()), ([true, !is_removal], false));
            });
        }
    }

    #[test]
    fn a_failover_is_repeated_in_a_later_term_for_five_seconds() {
        for (after, is_later_term, is_repeated) in [(4_999, true, true), (5_000, true, false), (4_999, false, false)] {
            with_leader(|leader, began, _| {
                let Member { succession, core, .. } = leader;
                succession.begin_transfer(None, ms(1), core);
                succession.handover = None;
                succession.failover.as_mut().expect("any voter will do").term.0 -= u64::from(is_later_term);
                core.set_clock(began + ms(after));
                succession.continue_failover(ms(1), core);
                assert_eq!(succession.is_resigning(), is_repeated, "{after} ms, later term: {is_later_term}");
            });
        }
    }
}
