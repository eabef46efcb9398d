//! Shares a leader's time between its clients and the snapshots that it sends.
//!
//! Each flush encodes one small part for a follower, so an idle leader's turns stay short. But with one part in each
//! long turn, a busy leader would compact its log before the snapshot has arrived, and the follower would never catch up.

use super::batch::Batch;
use leasekv::consensus::{Body, Consensus, Time};

/// A turn sends further parts until they have taken the time of its other work, divided by this.
const WORK_PER_TRANSFER: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// When the last turn stopped sending parts although more were due. The driver has not slept since then.
    paused_at: Option<Time>,
}

impl Pacing {
    /// Lets `consensus` send its messages, with this turn's share of snapshot parts.
    pub(crate) fn flush(&mut self, consensus: &mut Consensus<Batch>, clock: &impl Fn() -> Time) {
        self.repeat(clock, || flush_once(consensus));
    }

    /// Calls `send` until it returns `false`, or has had its share of the time.
    fn repeat(&mut self, clock: &impl Fn() -> Time, mut send: impl FnMut() -> bool) {
        let until = self.paused_at.take().map_or(Time::ZERO, |paused_at| {
            let now = clock();
            now + now.since(paused_at) / WORK_PER_TRANSFER
        });
        while self.paused_at.is_none() && send() {
            self.paused_at = Some(clock()).filter(|now| *now >= until);
        }
    }
}

/// Returns whether a part was sent, and another message is due at once.
fn flush_once(consensus: &mut Consensus<Batch>) -> bool {
    let (now, earlier) = (consensus.now(), consensus.outbox().len());
    consensus.flush(now);
    let mut sent = consensus.outbox().iter().skip(earlier);
    sent.any(|it| matches!(it.message.body, Body::Snapshot(_))) && consensus.deadline() <= now
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    #[test]
    fn parts_take_a_third_of_a_busy_leaders_time() {
        let (mut pacing, now) = (Pacing::default(), Cell::new(Time::ZERO));
        let pass = |ms| now.set(now.get() + Duration::from_millis(ms));
        let mut parts_after = |ms, due: u32| {
            let mut sent = 0;
            pass(ms);
            pacing.repeat(&|| now.get(), || {
                pass(1);
                sent += 1;
                sent < due
            });
            sent
        };
        assert_eq!([0, 0, 40, 40, 0].map(|ms| parts_after(ms, 64)), [1, 1, 20, 20, 1]);
        assert_eq!(parts_after(40, 3), 3);
        assert_eq!(parts_after(40, 64), 1, "waiting for the follower is no work");
    }
}
