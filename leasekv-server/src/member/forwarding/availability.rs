//! Decides whether a member's standalone port accepts clients, and when it closes their connections. The *standalone
//! port* serves clients that do not follow redirects: the member [forwards](super) their requests to the leader.
//!
//! A short outage, such as an election, should be invisible to clients, so their requests just wait. In a long outage,
//! they are better off at another member, and a closed connection makes them or their load balancer move there. So the
//! port closes:
//!
//! - after five seconds in a row in which the member has no leader or cannot serve;
//! - at once, if the member is [degraded](crate::member::health), which means that its connection to the leader is too
//!   poor;
//! - at once, if the member resumes after a long [freeze](super::freezes) of its process or machine.
//!
//! A closed port opens again only when none of this holds, and the member's data is at most five seconds behind the
//! leader's. If the member has a leader but a request waits too long for a commit, only the connections with unanswered
//! requests are closed.
//!
//! A leader counts as having no leader while it is not connected to a majority in both directions, or has committed
//! nothing since its restart. A member whose disk hangs cannot serve once its keys are five seconds behind the
//! leader's, so its port closes after about ten seconds. Time in which the member itself was frozen does not count
//! towards the five seconds.
//!
//! A single server and a newly bootstrapped cluster accept connections at once, and let their requests wait.

use std::time::Duration;

use crate::member::log::MAX_TURN_GAP;
use leasekv::consensus::Time;

/// How long a member keeps its clients without a leader. An election takes far less.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a member's standalone port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Open,
    /// The port accepts connections, but their requests must stay unread for now.
    Starting,
    /// The port refuses connections, so that clients or their load balancer choose another member.
    Closed,
}

/// The facts about this member that decide the port's state in one *turn*, an iteration of the event loop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    /// The member leads and reaches a majority, or is connected to its leader.
    pub has_leader: bool,
    /// The member's data is recent enough to open a closed port.
    pub is_fresh: bool,
    /// The member can serve clients, provided that it has a leader.
    pub can_serve: bool,
    /// A request has waited too long for a commit.
    pub has_stalled_request: bool,
    /// The member is degraded. See [`health`](crate::member::health).
    pub is_degraded: bool,
    /// The member has just resumed after a long freeze. See [`freezes`](super::freezes).
    pub must_close_after_freeze: bool,
}

/// The connections that must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closing {
    All,
    Unanswered,
}

/// The state of the standalone port, with the timers that close it.
#[derive(Debug)]
pub(crate) struct PortState {
    pub(super) availability: Availability,
    last_turn: Time,
    /// For how long in a row the member has had no leader, or has been unable to serve.
    unable_for: Duration,
}

impl PortState {
    pub(crate) fn new(availability: Availability, now: Time) -> PortState {
        PortState { availability, last_turn: now, unable_for: Duration::ZERO }
    }

    /// Updates the port's state in a turn. Returns which connections must be closed, if any.
    pub(super) fn update(&mut self, now: Time, situation: Situation) -> Option<Closing> {
        // Limit the time that one turn adds to the timers. If this process was paused or busy, that time says nothing
        // about the leader.
        let elapsed = now.since(std::mem::replace(&mut self.last_turn, now)).min(MAX_TURN_GAP);
        let must_close = situation.is_degraded || situation.must_close_after_freeze;
        if self.availability == Availability::Closed && (must_close || !situation.has_leader || !situation.is_fresh) {
            return None;
        }
        self.unable_for =
            if situation.has_leader && situation.can_serve { Duration::ZERO } else { self.unable_for + elapsed };
        self.availability = if situation.can_serve { Availability::Open } else { Availability::Starting };
        if self.unable_for >= LEADERLESS_TIMEOUT || must_close {
            (self.availability, self.unable_for) = (Availability::Closed, Duration::ZERO);
            return Some(Closing::All);
        }
        situation.has_stalled_request.then_some(Closing::Unanswered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKING: Situation = Situation {
        has_leader: true,
        is_fresh: true,
        can_serve: true,
        has_stalled_request: false,
        is_degraded: false,
        must_close_after_freeze: false,
    };
    const LEADERLESS: Situation = Situation { has_leader: false, ..WORKING };

    /// Plays turns at these seconds. Returns the closings with their seconds, and the last availability.
    fn play(turns: impl IntoIterator<Item = (u64, Situation)>) -> (Vec<(u64, Closing)>, Availability) {
        let mut port = PortState::new(Availability::Starting, Time::ZERO);
        let mut turn = |(second, situation)| {
            let now = Time::ZERO + Duration::from_secs(second);
            Some((second, port.update(now, situation)?))
        };
        (turns.into_iter().filter_map(&mut turn).collect(), port.availability)
    }

    #[test]
    fn a_degraded_member_closes_at_once_and_opens_when_it_has_recovered() {
        let degraded = || (1..=20).map(|second| (second, Situation { is_degraded: true, ..WORKING }));
        assert_eq!(play(degraded()), (vec![(1, Closing::All)], Availability::Closed));
        assert_eq!(play(degraded().chain([(21, WORKING)])).1, Availability::Open);
    }

    #[test]
    fn a_member_without_a_leader_closes_once_and_opens_when_it_is_up_to_date() {
        let outage = || (1..=20).map(|second| (second, LEADERLESS));
        let behind = (21, Situation { is_fresh: false, ..WORKING });
        assert_eq!(play(outage().chain([behind])), (vec![(5, Closing::All)], Availability::Closed));
        assert_eq!(play(outage().chain([behind, (22, WORKING)])).1, Availability::Open);
    }

    #[test]
    fn a_long_freeze_closes_the_port_for_a_turn_at_least() {
        let resumed = [(1, WORKING), (2, Situation { must_close_after_freeze: true, ..WORKING })];
        assert_eq!(play(resumed), (vec![(2, Closing::All)], Availability::Closed));
        assert_eq!(play(resumed.into_iter().chain([(3, WORKING)])).1, Availability::Open);
    }

    #[test]
    fn the_time_of_a_long_turn_does_not_count() {
        assert_eq!(play([(1, WORKING), (60, LEADERLESS), (61, WORKING)]), (vec![], Availability::Open));
    }

    #[test]
    fn requests_that_are_stuck_behind_a_leader_are_given_up() {
        let stuck = (1..=15).map(|second| (second, Situation { has_stalled_request: second == 10, ..WORKING }));
        assert_eq!(play(stuck), (vec![(10, Closing::Unanswered)], Availability::Open));
    }

    #[test]
    fn a_member_waits_five_seconds_in_a_row_for_a_leader() {
        let mut port = PortState::new(Availability::Starting, Time::ZERO);
        let closed_ms =
            (1..9_000).find(|ms| port.update(Time::from_epoch(Duration::from_millis(*ms)), LEADERLESS).is_some());
        assert_eq!(closed_ms, Some(5_000));
        let outages = (1..=20).map(|second| (second, if second % 5 == 0 { WORKING } else { LEADERLESS }));
        assert_eq!(play(outages), (vec![], Availability::Open));
    }
}
