//! Notices that this member has stood still for so long that its clients may have given up, and written newer values
//! elsewhere. Their old writes must then never run.
//!
//! If the member's clock has kept running, the driver reports the freeze. If the clock has stood still too, the log's
//! time has gained on it. So the member tracks the *offset* between the two: a leader knows it, and a follower asks.
//!
//! A delayed message proves only that the offset is at least some value, and a round trip that it is in some range.
//! The estimate moves no further than such a proof demands. So no delay, however long, looks like a freeze.
//!
//! An election can set the log's time back, which would hide as much of a freeze. So each member also keeps its last
//! estimate of the former term, and sends that term's time first on each new link.
//!
//! The proof arrives before an old write can take effect. The other members have closed the silent links after four
//! seconds at most, and a new link carries no request before the leader has told the time. A former leader cannot commit
//! its entries, and gets its peers' [`TimeReport`]s before their votes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::member::log::Core;
use crate::member::peers::Peers;
use crate::member::peers::handshake::TimeReport;
use leasekv::consensus::{Term, Time};
use leasekv::id::Id;

/// The manual promises that four seconds close nobody, and that six close all.
pub(crate) const LONG_FREEZE: Duration = Duration::from_secs(5);
/// The same for the gain of the log's time. That never overstates a freeze, but delays make it too low.
const LONG_GAIN_MS: i128 = 4_200;
/// How often a follower asks for the time. Pauses with no answer between them count as one.
const QUESTION_INTERVAL: Duration = Duration::from_millis(500);

/// The log's time minus this member's, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offset(i128);

impl Offset {
    fn between(log_ms: u64, own: Time) -> Offset {
        Offset(i128::from(log_ms) - own.since_epoch().as_millis() as i128)
    }

    fn log_ms(self, own: Time) -> Option<u64> {
        u64::try_from(self.0 + own.since_epoch().as_millis() as i128).ok()
    }

    fn is_far_above(self, other: Offset) -> bool {
        self.0 - other.0 >= LONG_GAIN_MS
    }
}

/// The log's time falls back at an election, and when its leader is paused. So readings from before `term` or `since`
/// prove nothing.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    offset: Offset,
    term: Term,
    since: Time,
}

#[derive(Debug, Default)]
pub(super) struct Freezes {
    /// Whether a long freeze was noticed since the end of the last turn.
    pub has_thawed: bool,
    estimate: Option<Estimate>,
    /// Whether a leader has told its time. Until then, `estimate` is at best a guess by the wall clocks.
    pub knows_time: bool,
    /// The last estimate of an earlier term.
    former: Option<Estimate>,
    /// The serial number of the oldest unanswered question for the time, and when it was asked.
    asked: Option<(u64, Time)>,
    ask_at: Time,
    /// The peers with new links, each with the first question since then, until that is answered.
    new_links: BTreeMap<Id, Option<u64>>,
}

impl Freezes {
    pub(super) fn note_turn(&mut self, core: &Core) {
        let consensus = &core.consensus;
        // A leader and a new cluster's member accept connections before they know the time.
        if !self.knows_time && (consensus.is_leader() || !consensus.has_log() && self.estimate.is_none()) {
            self.guess(if consensus.is_leader() { consensus.term() } else { Term(0) }, core.log_ms(), core.now());
        }
        if !is_time_settled(core) {
            self.hurry();
        } else if consensus.is_leader() {
            self.note_round_trip(consensus.term(), core.log_ms(), core.now(), core.now());
            self.new_links.retain(|peer, _| consensus.members().is_peer(*peer));
        }
    }

    fn guess(&mut self, term: Term, log_ms: u64, now: Time) {
        self.estimate = Some(Estimate { offset: Offset::between(log_ms, now), term, since: now });
    }

    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.new_links.insert(peer, None);
        self.hurry();
    }

    /// Makes the next question due at once.
    pub(super) fn hurry(&mut self) {
        self.ask_at = Time::ZERO;
    }

    /// Whether it is known that the requests for `leader` are not from before a long freeze.
    pub(super) fn may_send_to(&self, leader: Id, core: &Core) -> bool {
        !self.must_close(core) && !self.new_links.contains_key(&leader)
    }

    /// The last term before the present one, and the time that its leader would have `now`.
    pub(super) fn former_time(&self, now: Time) -> Option<(Term, u64)> {
        let former = self.former?;
        Some((former.term, former.offset.log_ms(now)?))
    }

    pub(super) fn note_reports(&mut self, peers: &Peers) {
        peers.wall_clocks_of_empty().for_each(|(unix_ms, at)| self.note_founder(unix_ms, at));
        for (report, at) in peers.time_reports() {
            if let TimeReport::Counted { term, ms } = report {
                self.note_time(Term(term), ms, at);
            }
        }
    }

    /// A new cluster's time begins at the wall clock of its first leader, which may be any peer without a log.
    fn note_founder(&mut self, unix_ms: u64, at: Time) {
        if let Some(Estimate { offset, term: Term(0), .. }) = &mut self.estimate {
            *offset = Offset::between(unix_ms, at).max(*offset);
        }
    }

    /// Takes a time that has arrived `at`, with any delay. A smaller gain is ignored, or a member that lags could make
    /// one long freeze look like two short ones.
    pub(super) fn note_time(&mut self, term: Term, log_ms: u64, at: Time) {
        let offset = Offset::between(log_ms, at);
        if self.estimate.is_some_and(|old| term >= old.term && at >= old.since && offset.is_far_above(old.offset)) {
            // An answer from before the freeze may still wait in a socket.
            (self.has_thawed, self.estimate, self.asked) = (true, Some(Estimate { offset, term, since: at }), None);
        }
    }

    /// A sole voter keeps its clients, because nothing can have been written without it.
    pub(super) fn must_close(&self, core: &Core) -> bool {
        self.has_thawed && !core.consensus.members().is_sole_voter()
    }

    pub(super) fn is_question_due(&self, now: Time) -> bool {
        self.ask_at <= now
    }

    pub(super) fn note_question(&mut self, serial: u64, now: Time) {
        self.asked.get_or_insert((serial, now));
        self.new_links.values_mut().for_each(|first| *first = first.or(Some(serial)));
        self.ask_at = now + QUESTION_INTERVAL;
    }

    /// The answer to any later question counts too, because a leader answers only the latest one.
    pub(super) fn note_answer(&mut self, serial: u64, term: Term, log_ms: u64, now: Time) {
        self.new_links.retain(|_, first| first.is_none_or(|first| first > serial));
        match self.asked.take_if(|(asked, _)| *asked <= serial) {
            Some((_, asked_at)) => self.note_round_trip(term, log_ms, asked_at, now),
            None => self.note_time(term, log_ms, now),
        }
    }

    /// Records that the leader of `term` had the time `log_ms` at some moment between `since` and `now`.
    fn note_round_trip(&mut self, term: Term, log_ms: u64, since: Time, now: Time) {
        let (least, most) = (Offset::between(log_ms, now), Offset::between(log_ms, since));
        let old = self.estimate.unwrap_or(Estimate { offset: most, term, since });
        if term < old.term {
            return;
        }
        self.has_thawed |= least.is_far_above(old.offset);
        if self.knows_time && term > old.term {
            self.former = Some(old);
        }
        let offset = if self.knows_time { old.offset.clamp(least, most) } else { most };
        (self.estimate, self.knows_time) = (Some(Estimate { offset, term, since }), true);
    }
}

/// Whether the present leader has committed an entry. Until then, its successor may well go on from a later time.
pub(super) fn is_time_settled(core: &Core) -> bool {
    core.version().has_forwarding() && core.last_committed().term == core.consensus.term()
}

#[cfg(test)]
mod tests {
    use std::mem::take;

    use super::*;

    fn at(second: u64) -> Time {
        Time::ZERO + Duration::from_secs(second)
    }

    /// These take times in seconds, and return whether a freeze is noticed.
    impl Freezes {
        fn answered(&mut self, asked: u64, arrived: u64, log: u64) -> bool {
            self.note_question(asked, at(asked));
            self.note_answer(asked, Term(1), log * 1_000, at(arrived));
            take(&mut self.has_thawed)
        }

        fn reported(&mut self, arrived: u64, log: u64) -> bool {
            self.note_time(Term(1), log * 1_000, at(arrived));
            take(&mut self.has_thawed)
        }
    }

    #[test]
    fn delays_neither_feign_a_freeze_nor_hide_one() {
        let mut it = Freezes::default();
        assert!(!it.answered(0, 20, 100) && !it.reported(21, 121), "the answer was late");
        assert!(!it.answered(30, 50, 150), "the question was late");
        assert!(!it.reported(51, 154), "this peer lags");
        assert!(it.reported(51, 157));
    }

    #[test]
    fn a_new_link_waits_for_the_answer_to_a_new_question() {
        let mut it = Freezes::default();
        it.note_question(1, at(1));
        it.note_link_opened(Id(2));
        it.note_question(2, at(1));
        for (serial, waits) in [(1, true), (2, false)] {
            it.note_answer(serial, Term(1), 0, at(1));
            assert_eq!(it.new_links.contains_key(&Id(2)), waits);
        }
    }

    /// If a round trip takes longer than the interval, no answer is ever to the latest question.
    #[test]
    fn further_questions_do_not_prolong_the_wait_of_a_new_link() {
        let mut it = Freezes::default();
        it.note_link_opened(Id(2));
        it.note_question(1, at(1));
        it.note_question(2, at(2));
        it.note_answer(1, Term(1), 0, at(3));
        assert!(it.new_links.is_empty());
    }

    #[test]
    fn a_gain_is_a_freeze_from_4200_ms_on() {
        for (gain_ms, is_freeze) in [(4_199, false), (4_200, true)] {
            let mut it = Freezes::default();
            it.answered(0, 0, 100);
            it.note_time(Term(1), 100_000 + gain_ms, at(0));
            assert_eq!(it.has_thawed, is_freeze);
        }
    }

    #[test]
    fn the_former_terms_time_counts_only_for_a_member_that_has_missed_the_election() {
        let mut it = Freezes::default();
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
        let mut it = Freezes::default();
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
            let mut it = Freezes::default();
            it.guess(Term(0), 100_000, at(0));
            for unix_ms in [160_000, 50_000] {
                it.note_founder(unix_ms, at(0));
            }
            assert_eq!(it.answered(0, 0, log), is_freeze);
            it.note_founder(170_000, at(0));
            assert!(it.reported(0, 170), "later, wall clocks hide nothing");
        }
    }

    #[test]
    fn a_low_guess_and_a_late_answer_feign_no_freeze() {
        let mut it = Freezes::default();
        it.guess(Term(0), 80_000, at(0));
        assert!(!it.answered(0, 20, 100) && !it.answered(21, 21, 121));
    }

    #[test]
    fn short_pauses_do_not_add_up() {
        let mut it = Freezes::default();
        assert!((0..10).all(|second| !it.answered(second, second, 5 * second)));
    }

    #[test]
    fn a_freeze_is_noticed_once_despite_an_old_answer() {
        let mut it = Freezes::default();
        it.answered(0, 0, 100);
        it.note_question(1, at(1));
        assert!(it.reported(1, 111));
        it.note_answer(1, Term(1), 101_000, at(1));
        assert!(!it.reported(1, 111) && !it.answered(2, 2, 112));
    }

    #[test]
    fn a_pause_of_the_leader_neither_feigns_a_freeze_nor_hides_one() {
        let mut it = Freezes::default();
        assert!(!it.answered(0, 0, 100) && !it.answered(60, 60, 101) && !it.reported(0, 100));
        assert!(it.reported(61, 108));
    }
}
