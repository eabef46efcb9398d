//! Estimates when the leader sent its messages, in terms of this member's clock.
//!
//! If the link from the leader has a long queue, heartbeats still arrive regularly, but the data that they confirm is
//! old. Messages carry the leader's send time, the *stamp*, but the two members' monotonic clocks cannot be compared
//! directly. Two facts give a lower bound for the send time:
//!
//! - Links preserve order. So a message that arrives after the echo of a probe was sent after that probe was.
//! - If a message's stamp is `d` later than an earlier one's, it was sent at least `d` later, less the clock drift.
//!
//! The estimate is the higher of the two bounds. For example, if a probe sent at 10 s was echoed before the message
//! with the stamp 500 s arrived, then the message with the stamp 501 s was sent at about 11 s or later. The second
//! bound keeps the estimate current if only the probes are delayed, on their way to the leader.

use std::mem::replace;

use leasekv::consensus::{Term, Time};

/// The rates of two members' clocks differ by at most one part in this many.
const DRIFT: u32 = 500;

#[derive(Debug, Default)]
pub(super) struct Transit {
    /// The term of the last message, and whether its leader had echoed a probe.
    basis: (Term, bool),
    /// The latest stamp, by the leader's clock.
    stamp: Time,
    /// The earliest time by this member's clock that `stamp` can correspond to.
    stamped_at: Time,
    /// When the last message arrived.
    arrived_at: Time,
    /// The estimated time at which the leader sent the last message.
    pub left_at: Time,
}

impl Transit {
    /// Records a message from the leader. `echoed` is when this member sent the last probe that was echoed. Until there
    /// is an echo, the first message of a term is assumed to have had no delay.
    pub(super) fn note(&mut self, now: Time, (term, stamp): (Term, Time), is_heartbeat: bool, echoed: Option<Time>) {
        let (basis, pause) = ((term, echoed.is_some()), now.since(replace(&mut self.arrived_at, now)));
        if replace(&mut self.basis, basis) != basis {
            (self.stamp, self.stamped_at, self.left_at) = (stamp, echoed.unwrap_or(now), Time::ZERO);
        } else if stamp > self.stamp {
            let later = stamp.since(replace(&mut self.stamp, stamp));
            let counted = self.stamped_at + (later - later / DRIFT).min(now.since(self.stamped_at));
            self.stamped_at = counted.max(echoed.unwrap_or(Time::ZERO));
        } else if is_heartbeat {
            // A busy leader repeats a keep-alive with its old stamp. It acknowledges no write meanwhile, so this
            // member's data does not get any staler.
            self.left_at = self.left_at + pause;
        }
        self.left_at = self.left_at.max(self.stamped_at);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes heartbeats as the seconds of their arrival, stamp and last echoed probe. Returns their delays.
    fn delays<const N: usize>(heartbeats: [(u64, u64, u64); N]) -> [u64; N] {
        let (mut transit, at) = (Transit::default(), |second| Time::from_epoch(Duration::from_secs(second)));
        heartbeats.map(|(now, stamp, echoed)| {
            transit.note(at(now), (Term(1), at(stamp)), true, Some(at(echoed)));
            at(now).since(transit.left_at).as_secs()
        })
    }

    #[test]
    fn a_queue_towards_this_member_counts() {
        assert_eq!(delays([(12, 500, 10), (20, 501, 10), (30, 502, 11), (31, 521, 31)]), [2, 9, 18, 0]);
    }

    #[test]
    fn late_probes_and_a_busy_leader_do_not_count() {
        assert_eq!(delays([(10, 500, 10), (30, 520, 10), (40, 520, 10), (50, 520, 10), (51, 541, 10)]), [0; 5]);
    }
}
