//! Detects that this member was *frozen* for several seconds: its process was stopped, or its virtual machine paused.
//!
//! The glossary in `docs/code/server.md` defines the terms.
//!
//! # Problem
//!
//! A client sends `SET k 1` to a frozen member, times out, and then writes `SET k 2` through another member. When the
//! first member resumes, `SET k 1` is still in its socket. Running it would overwrite the newer value. So after a long
//! freeze, a member must close its standalone connections without running their requests. That includes the
//! connections that its kernel has accepted during the freeze.
//!
//! If the member's clock kept running, the driver sees the gap and reports the freeze. This module covers the other
//! case, in which the clock was paused too, so that only the other members can tell that time has passed.
//!
//! # Method
//!
//! Let `offset = the leader's log time - our clock`. It is nearly constant, but jumps up when our clock is paused. A
//! leader knows the offset directly. A follower estimates it, by asking the leader for its time twice a second. If a
//! message carries the log time `T`, and arrives at our time `R`:
//!
//! ```text
//! offset >= T - R     for any message, however long it was delayed
//! offset <= T - S     if it also answers a request that we sent at our time S
//! ```
//!
//! After each round trip, we clamp the estimate into that range. We report a freeze if the lower bound exceeds the
//! previous estimate by 4.2 s or more. For example, with an estimate of 100 s, a message with `T` = 157 s that arrives
//! at `R` = 51 s proves an offset of at least 106 s. So our clock has lost 6 s.
//!
//! An election can set the log time back, which would hide that much of a freeze from a member that missed the
//! election. So each member also keeps its last estimate from the previous term. On each new link, a member first sends
//! the log time that follows from that older estimate. The frozen member can compare this value with its own estimate,
//! which is from the same term.
//!
//! # Why it is correct
//!
//! Network delay cannot cause a false alarm. It only widens the range, so it neither raises the lower bound nor pushes
//! the estimate below the true offset. Clock drift, or a forward jump of the log time, can cause one. The cost is only
//! that clients have to reconnect.
//!
//! The freeze is detected before an old write can take effect:
//!
//! - The other members close a silent link after four seconds at most, so the resumed member needs new links.
//! - A follower forwards no request on a new link until the leader has answered a request for the time that was made
//!   after the link opened.
//! - A former leader cannot commit its entries without being elected again, and each new connection begins with a
//!   handshake. So it receives a peer's log time, in a [`TimeReport`], before that peer's vote.
//!
//! # Limits
//!
//! - Members that are paused at the same time may close their connections too. The same holds for a learner that is
//!   paused along with its application.
//! - If a pop, such as `BLPOP`, was committed just before the freeze, its client may get no reply.
//! - If the leader begins a long script or command in the first three seconds of the pause, it keeps the member's old
//!   link until a second after the command ends. If the member resumes by then, old writes can run.
//! - The leader cannot count time during which its own clock was paused, or which it has lost in a restart.
//! - A restarted leader and the members of a new cluster begin with their wall clocks. If those differ by over four
//!   seconds, members may miss a pause, or close their connections once although there was no pause.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::member::log::Core;
use crate::member::peers::Peers;
use crate::member::peers::handshake::TimeReport;
use leasekv::consensus::{Term, Time};
use leasekv::id::Id;

/// The shortest gap in this member's own clock readings that counts as a long freeze. The manual promises that a freeze
/// of four seconds closes no connection, and that one of six seconds closes all.
pub(crate) const LONG_FREEZE: Duration = Duration::from_secs(5);
/// The smallest increase of the offset that counts as a long freeze. It is less than [`LONG_FREEZE`], because network
/// delay makes the measured increase too small, and never too large.
const LONG_GAIN_MS: i128 = 4_200;
/// How often a follower asks the leader for its time. Several pauses with no response between them add up, and count as
/// one freeze.
const TIME_REQUEST_INTERVAL: Duration = Duration::from_millis(500);

/// The log's time minus this member's clock, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offset(i128);

impl Offset {
    fn between(log_ms: u64, clock: Time) -> Offset {
        Offset(i128::from(log_ms) - clock.since_epoch().as_millis() as i128)
    }

    /// The log time when this member's clock shows `clock`; `None` if it is out of range.
    fn log_ms(self, clock: Time) -> Option<u64> {
        u64::try_from(self.0 + clock.since_epoch().as_millis() as i128).ok()
    }

    /// Whether this offset exceeds `other` by enough to prove a long freeze.
    fn is_far_above(self, other: Offset) -> bool {
        self.0 - other.0 >= LONG_GAIN_MS
    }
}

/// An estimate of the offset, made in `term` at this member's time `since`.
///
/// The offset can also decrease: at an election, and when the leader is paused. So a reading from an earlier term, or
/// from before `since`, can exceed this estimate without any freeze of this member, and must be ignored.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    offset: Offset,
    term: Term,
    since: Time,
}

#[derive(Debug, Default)]
/// Tracks the offset between the log time and this member's clock, and reports a jump of the offset as a freeze.
pub(super) struct FreezeDetector {
    /// Whether a long freeze was detected since the last *turn* (iteration of the event loop) ended.
    pub has_detected_freeze: bool,
    estimate: Option<Estimate>,
    /// Whether `estimate` is based on the time of an established leader. Until then, it is at best a guess from wall
    /// clocks.
    pub knows_time: bool,
    /// The last estimate of an earlier term.
    former: Option<Estimate>,
    /// The serial number of the oldest unanswered request for the time, and when that request was sent.
    pending_request: Option<(u64, Time)>,
    /// When the next request for the time is due.
    next_request_at: Time,
    /// The peers whose links are new, and may not carry client requests yet. The value is the serial number of the
    /// first request for the time since the link opened. The response to that request removes the peer.
    new_links: BTreeMap<Id, Option<u64>>,
}

impl FreezeDetector {
    /// Updates the estimate from what this member knows locally. Call this in each turn.
    pub(super) fn note_turn(&mut self, core: &Core) {
        let consensus = &core.consensus;
        // A leader, and a member of a new cluster, accept connections before the log's time is established. They start
        // with a guess, so that they can detect a freeze in that period too.
        if !self.knows_time && (consensus.is_leader() || !consensus.has_log() && self.estimate.is_none()) {
            self.guess(if consensus.is_leader() { consensus.term() } else { Term(0) }, core.log_ms(), core.now());
        }
        if !is_time_settled(core) {
            self.make_time_request_due();
        } else if consensus.is_leader() {
            // The leader reads its own log time, which is like a round trip without delay.
            self.note_round_trip(consensus.term(), core.log_ms(), core.now(), core.now());
            self.new_links.retain(|peer, _| consensus.members().is_peer(*peer));
        }
    }

    /// Sets the estimate from a log time that no established leader has confirmed.
    fn guess(&mut self, term: Term, log_ms: u64, now: Time) {
        self.estimate = Some(Estimate { offset: Offset::between(log_ms, now), term, since: now });
    }

    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.new_links.insert(peer, None);
        self.make_time_request_due();
    }

    /// Makes the next request for the time due at once.
    pub(super) fn make_time_request_due(&mut self) {
        self.next_request_at = Time::ZERO;
    }

    /// Whether client requests may be forwarded to `leader`. That is forbidden while the requests could be from before
    /// a long freeze, which is so in two cases: a freeze has just been detected, or the link is new and the leader has
    /// not answered a request for the time since it opened.
    pub(super) fn may_send_to(&self, leader: Id, core: &Core) -> bool {
        !self.must_close(core) && !self.new_links.contains_key(&leader)
    }

    /// Returns the latest term before the current one for which this member has an estimate, and the log time at `now`
    /// according to that estimate.
    pub(super) fn former_time(&self, now: Time) -> Option<(Term, u64)> {
        let former = self.former?;
        Some((former.term, former.offset.log_ms(now)?))
    }

    /// Uses the times that peers have reported in their handshakes.
    pub(super) fn note_reports(&mut self, peers: &Peers) {
        peers.wall_clocks_of_empty().for_each(|(unix_ms, at)| self.note_peer_wall_clock(unix_ms, at));
        for (report, at) in peers.time_reports() {
            if let TimeReport::Counted { term, ms } = report {
                self.note_time(Term(term), ms, at);
            }
        }
    }

    /// In a new cluster, raises this member's initial guess of the offset to match the wall clock of a peer without a
    /// log. The log's time starts at the wall clock of the first leader, which may be any peer without a log. A guess
    /// that is too low would look like a freeze.
    fn note_peer_wall_clock(&mut self, unix_ms: u64, at: Time) {
        if let Some(Estimate { offset, term: Term(0), .. }) = &mut self.estimate {
            *offset = Offset::between(unix_ms, at).max(*offset);
        }
    }

    /// Handles a log time that arrived at `at` with an unknown delay, and so gives only a lower bound for the offset.
    ///
    /// The estimate changes only if that bound proves a long freeze. If smaller increases were accepted, a report from
    /// a peer whose time lags could split one long freeze into two short steps, and neither would be detected.
    pub(super) fn note_time(&mut self, term: Term, log_ms: u64, at: Time) {
        let offset = Offset::between(log_ms, at);
        if self.estimate.is_some_and(|old| term >= old.term && at >= old.since && offset.is_far_above(old.offset)) {
            // Forget the pending request too. Its response may be from before the freeze, and would lower the estimate
            // again.
            (self.has_detected_freeze, self.estimate, self.pending_request) =
                (true, Some(Estimate { offset, term, since: at }), None);
        }
    }

    /// Whether the standalone connections must be closed because of a freeze. A sole voter keeps its clients, because
    /// nothing can have been written while it was frozen.
    pub(super) fn must_close(&self, core: &Core) -> bool {
        self.has_detected_freeze && !core.consensus.members().is_sole_voter()
    }

    pub(super) fn is_time_request_due(&self, now: Time) -> bool {
        self.next_request_at <= now
    }

    pub(super) fn note_time_request(&mut self, serial: u64, now: Time) {
        self.pending_request.get_or_insert((serial, now));
        self.new_links.values_mut().for_each(|first| *first = first.or(Some(serial)));
        self.next_request_at = now + TIME_REQUEST_INTERVAL;
    }

    /// Handles the leader's response to the request `serial`. It also counts as the response to all earlier requests,
    /// because a leader answers only the latest of those that are waiting.
    pub(super) fn note_answer(&mut self, serial: u64, term: Term, log_ms: u64, now: Time) {
        self.new_links.retain(|_, first| first.is_none_or(|first| first > serial));
        match self.pending_request.take_if(|(oldest, _)| *oldest <= serial) {
            Some((_, asked_at)) => self.note_round_trip(term, log_ms, asked_at, now),
            None => self.note_time(term, log_ms, now),
        }
    }

    /// Records that the leader of `term` had the time `log_ms` at some moment between `since` and `now`. Checks for a
    /// freeze, and clamps the estimate into the range that this allows.
    fn note_round_trip(&mut self, term: Term, log_ms: u64, since: Time, now: Time) {
        let (least, most) = (Offset::between(log_ms, now), Offset::between(log_ms, since));
        let old = self.estimate.unwrap_or(Estimate { offset: most, term, since });
        if term < old.term {
            return;
        }
        self.has_detected_freeze |= least.is_far_above(old.offset);
        if self.knows_time && term > old.term {
            self.former = Some(old);
        }
        // Start with the upper bound, because an estimate that is too low could later look like a freeze.
        let offset = if self.knows_time { old.offset.clamp(least, most) } else { most };
        (self.estimate, self.knows_time) = (Some(Estimate { offset, term, since }), true);
    }
}

/// Whether the log's time is established, because the current leader has committed an entry. Before that, the leader
/// may be replaced by one that continues from a later time, and that jump would look like a freeze.
pub(super) fn is_time_settled(core: &Core) -> bool {
    core.last_committed().term == core.consensus.term()
}

#[cfg(test)]
mod tests {
    use std::mem::take;

    use super::*;

    fn at(second: u64) -> Time {
        Time::ZERO + Duration::from_secs(second)
    }

    /// These helpers take times in seconds, and return whether a freeze is detected.
    impl FreezeDetector {
        fn answered(&mut self, asked: u64, arrived: u64, log: u64) -> bool {
            self.note_time_request(asked, at(asked));
            self.note_answer(asked, Term(1), log * 1_000, at(arrived));
            take(&mut self.has_detected_freeze)
        }

        fn reported(&mut self, arrived: u64, log: u64) -> bool {
            self.note_time(Term(1), log * 1_000, at(arrived));
            take(&mut self.has_detected_freeze)
        }
    }

    #[test]
    fn delays_neither_feign_a_freeze_nor_hide_one() {
        let mut it = FreezeDetector::default();
        assert!(!it.answered(0, 20, 100) && !it.reported(21, 121), "the answer was late");
        assert!(!it.answered(30, 50, 150), "the request was late");
        assert!(!it.reported(51, 154), "this peer lags");
        assert!(it.reported(51, 157));
    }

    #[test]
    fn a_new_link_waits_for_the_answer_to_a_new_time_request() {
        let mut it = FreezeDetector::default();
        it.note_time_request(1, at(1));
        it.note_link_opened(Id(2));
        it.note_time_request(2, at(1));
        for (serial, waits) in [(1, true), (2, false)] {
            it.note_answer(serial, Term(1), 0, at(1));
            assert_eq!(it.new_links.contains_key(&Id(2)), waits);
        }
    }

    /// If a round trip takes longer than the interval between requests, no response is ever for the latest request.
    #[test]
    fn further_time_requests_do_not_prolong_the_wait_of_a_new_link() {
        let mut it = FreezeDetector::default();
        it.note_link_opened(Id(2));
        it.note_time_request(1, at(1));
        it.note_time_request(2, at(2));
        it.note_answer(1, Term(1), 0, at(3));
        assert!(it.new_links.is_empty());
    }

    #[test]
    fn a_gain_is_a_freeze_from_4200_ms_on() {
        for (gain_ms, is_freeze) in [(4_199, false), (4_200, true)] {
            let mut it = FreezeDetector::default();
            it.answered(0, 0, 100);
            it.note_time(Term(1), 100_000 + gain_ms, at(0));
            assert_eq!(it.has_detected_freeze, is_freeze);
        }
    }

    #[test]
    fn the_former_terms_time_counts_only_for_a_member_that_has_missed_the_election() {
        let mut it = FreezeDetector::default();
        it.guess(Term(0), 100_000, at(0));
        it.answered(0, 0, 100);
        assert_eq!(it.former_time(at(1)), None, "a guess is not passed on");
        it.note_round_trip(Term(2), 101_000, at(9), at(9));
        it.note_round_trip(Term(2), 102_000, at(10), at(10));
        assert_eq!(it.former_time(at(11)), Some((Term(1), 111_000)));
        assert!(!it.reported(11, 111));
    }

    #[test]
    fn each_election_replaces_the_former_terms_time() {
        let mut it = FreezeDetector::default();
        it.answered(0, 0, 100);
        let elections = [(2, 90_000), (5, 80_000), (4, 70_000), (6, 60_000)];
        let former = elections.map(|(term, log_ms)| {
            it.note_round_trip(Term(term), log_ms, at(0), at(0));
            it.former_time(at(0)).map(|(term, log_ms)| (term.0, log_ms))
        });
        assert_eq!(former, [(1, 100_000), (2, 90_000), (2, 90_000), (5, 80_000)].map(Some));
    }

    #[test]
    fn a_new_clusters_member_expects_the_highest_wall_clock() {
        for (log, is_freeze) in [(164, false), (165, true)] {
            let mut it = FreezeDetector::default();
            it.guess(Term(0), 100_000, at(0));
            for unix_ms in [160_000, 50_000] {
                it.note_peer_wall_clock(unix_ms, at(0));
            }
            assert_eq!(it.answered(0, 0, log), is_freeze);
            it.note_peer_wall_clock(170_000, at(0));
            assert!(it.reported(0, 170), "later, wall clocks hide nothing");
        }
    }

    #[test]
    fn a_low_guess_and_a_late_answer_feign_no_freeze() {
        let mut it = FreezeDetector::default();
        it.guess(Term(0), 80_000, at(0));
        assert!(!it.answered(0, 20, 100) && !it.answered(21, 21, 121));
    }

    #[test]
    fn short_pauses_do_not_add_up() {
        let mut it = FreezeDetector::default();
        assert!((0..10).all(|second| !it.answered(second, second, 5 * second)));
    }

    #[test]
    fn a_freeze_is_noticed_once_despite_an_old_answer() {
        let mut it = FreezeDetector::default();
        it.answered(0, 0, 100);
        it.note_time_request(1, at(1));
        assert!(it.reported(1, 111));
        it.note_answer(1, Term(1), 101_000, at(1));
        assert!(!it.reported(1, 111) && !it.answered(2, 2, 112));
    }

    #[test]
    fn a_pause_of_the_leader_neither_feigns_a_freeze_nor_hides_one() {
        let mut it = FreezeDetector::default();
        assert!(!it.answered(0, 0, 100) && !it.answered(60, 60, 101) && !it.reported(0, 100));
        assert!(it.reported(61, 108));
    }
}
