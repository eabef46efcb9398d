//! Estimates when the leader sent its messages, in terms of this member's clock.
//!
//! If the link from the leader has a long queue, heartbeats still arrive regularly, but the data that they confirm is
//! old. Messages carry the leader's send time, the *stamp*, but the two members' monotonic clocks cannot be compared
//! directly. Two facts give a lower bound for the send time:
//!
//! - This member sends *probes*, which the leader echoes, and TCP preserves order. So if a message arrives after an
//!   echo, the leader sent that message after this member sent the probe.
//! - If the stamps of two messages differ by `d`, then by this member's clock the second message was sent at least `d`
//!   after the first, minus the possible clock drift.
//!
//! The estimate is the higher of the two bounds. For example, this member sends a probe at 10 s by its own clock, and
//! gets the echo. Then a message with the stamp 500 s arrives, which must have been sent at 10 s or later. So a message
//! with the stamp 501 s was sent at about 11 s or later. The second bound keeps the estimate current if only the probes
//! are delayed, on their way to the leader.

use std::mem::replace;

use leasekv::consensus::{Term, Time};

/// The rates of two members' clocks differ by at most one part in this many.
const DRIFT_DIVISOR: u32 = 500;

#[derive(Debug, Default)]
pub(super) struct Transit {
    /// The term of the last message, and whether its leader had echoed a probe. The estimate starts anew when either
    /// changes.
    basis: (Term, bool),
    /// The latest stamp, by the leader's clock.
    stamp: Time,
    /// A lower bound for the moment of `stamp`, by this member's clock.
    stamped_at: Time,
    /// When the last message arrived.
    arrived_at: Time,
    /// The estimated time at which the leader sent the last message.
    pub last_sent_at: Time,
}

impl Transit {
    /// Records a message from the leader. `echoed` is when this member sent the last probe that was echoed. Until there
    /// is an echo, the first message of a term is assumed to have had no delay.
    pub(super) fn note(&mut self, now: Time, (term, stamp): (Term, Time), is_heartbeat: bool, echoed: Option<Time>) {
        let (basis, pause) = ((term, echoed.is_some()), now.since(replace(&mut self.arrived_at, now)));
        if replace(&mut self.basis, basis) != basis {
            (self.stamp, self.stamped_at, self.last_sent_at) = (stamp, echoed.unwrap_or(now), Time::ZERO);
        } else if stamp > self.stamp {
            let later = stamp.since(replace(&mut self.stamp, stamp));
            let counted = self.stamped_at + (later - later / DRIFT_DIVISOR).min(now.since(self.stamped_at));
            self.stamped_at = counted.max(echoed.unwrap_or(Time::ZERO));
        } else if is_heartbeat {
            // A busy leader repeats a keep-alive with its old stamp. It acknowledges no write meanwhile, so this
            // member's data does not get any staler.
            self.last_sent_at = self.last_sent_at + pause;
        }
        self.last_sent_at = self.last_sent_at.max(self.stamped_at);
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
            at(now).since(transit.last_sent_at).as_secs()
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
