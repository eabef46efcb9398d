//! Notices that no route works, as when the followers reach the leader but not each other.
//!
//! Direct appends still commit the entries then, but only after the leader has tried routes for each of them. So the
//! leader remembers the routes that it has sent since one last arrived at its end. If message loss can hardly explain
//! their number, it sends all entries directly. It still tries a route now and then, to notice when they work again.

use std::collections::VecDeque;
use std::time::Duration;

use ::log::info;

use crate::consensus::{Command, Consensus, Time};
use crate::id::Id;

/// The leader stops using routes after this many have failed in a row. With five replicas and 30 % loss, a route fails
/// with probability 0.66, and 24 in a row with 0.00004.
const MAX_UNANSWERED: usize = 24;
/// How often the leader then tries a route, at most.
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);

/// The latest routes without a response, oldest first: the last follower of each, and the time at which it was sent.
#[derive(Clone, Debug, Default)]
pub(super) struct UnansweredRoutes(pub(super) VecDeque<(Id, Time)>);

impl UnansweredRoutes {
    pub(super) fn are_too_many(&self) -> bool {
        self.0.len() == MAX_UNANSWERED
    }

    pub(super) fn is_trial_due(&self, now: Time) -> bool {
        self.are_too_many() && !self.has_sent_within(now, TRIAL_INTERVAL)
    }

    fn has_sent_within(&self, now: Time, interval: Duration) -> bool {
        self.0.back().is_some_and(|&(_, sent_at)| now.since(sent_at) < interval)
    }

    /// Records a route that is sent now, and ends at `end`.
    pub(super) fn note_sent<C: Command>(&mut self, consensus: &Consensus<C>, end: Id) {
        // Under load, many routes are on their way at once. Only one for each timeout counts.
        if self.has_sent_within(consensus.now(), consensus.response_timeout()) {
            return;
        }
        if self.are_too_many() {
            self.0.pop_front();
        } else if self.0.len() + 1 == MAX_UNANSWERED {
            info!("{MAX_UNANSWERED} routes in a row have failed: followers may not reach each other; sending directly");
        }
        self.0.push_back((end, consensus.now()));
    }

    /// Forgets all routes if one has arrived. Its last follower has then echoed the time at which it was sent.
    pub(super) fn note_response<C: Command>(&mut self, consensus: &Consensus<C>) {
        let echoed = |id| Some(consensus.replicator()?.find(id)?.contact.last_echo);
        if self.0.iter().any(|&(end, sent_at)| echoed(end) == Some(sent_at)) {
            if self.are_too_many() {
                info!("a route has worked: sending along routes again");
            }
            self.0.clear();
        }
    }
}
