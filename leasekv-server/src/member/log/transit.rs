//! Tells when the leader's messages have left it, by this member's clock.
//!
//! A message behind the echo of a probe has left after that probe. From there the leader's stamps count on, so that
//! late probes do not make the keys seem old.

use std::mem::replace;

use leasekv::consensus::{Term, Time};

/// Two clocks differ by at most one part in this many.
const DRIFT: u32 = 500;

#[derive(Debug, Default)]
pub(super) struct Transit {
    /// The term of the last message, and whether its leader had echoed a probe.
    basis: (Term, bool),
    /// The latest stamp by the leader's clock, and the earliest time that it can mean here.
    stamp: Time,
    stamped_at: Time,
    arrived_at: Time,
    /// When the last message has left.
    pub left_at: Time,
}

impl Transit {
    /// `echoed` is when the last echoed probe has left. Until there is one, a term's first message counts as undelayed.
    pub(super) fn note(&mut self, now: Time, (term, stamp): (Term, Time), is_heartbeat: bool, echoed: Option<Time>) {
        let (basis, pause) = ((term, echoed.is_some()), now.since(replace(&mut self.arrived_at, now)));
        if replace(&mut self.basis, basis) != basis {
            (self.stamp, self.stamped_at, self.left_at) = (stamp, echoed.unwrap_or(now), Time::ZERO);
        } else if stamp > self.stamp {
            let later = stamp.since(replace(&mut self.stamp, stamp));
            let counted = self.stamped_at + (later - later / DRIFT).min(now.since(self.stamped_at));
            self.stamped_at = counted.max(echoed.unwrap_or(Time::ZERO));
        } else if is_heartbeat {
            // A busy leader repeats a keep-alive with its old stamp, and acknowledges no write meanwhile.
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
