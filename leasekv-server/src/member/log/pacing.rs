//! Divides a leader's time between serving its clients and sending snapshots.
//!
//! A snapshot is sent in small parts, and each flush of Raft's messages encodes one part for a follower. Small parts
//! keep an idle leader's *turns* (iterations of the event loop) short. But a busy leader has few, long turns. At one
//! part per turn, the leader would compact its log before the snapshot had arrived, and the follower would never catch
//! up.
//!
//! So while more parts are due, a turn keeps sending parts for a share of time: half of the time that the leader has
//! spent on other work since the last part. For example, 40 ms of requests are followed by 20 ms of parts. Snapshots
//! thus get a third of a busy leader's time.

use super::batch::Batch;
use leasekv::consensus::{Body, Consensus, Time};

/// The ratio of a busy leader's time for other work to its time for sending snapshot parts.
const WORK_TO_SNAPSHOT_RATIO: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// When the last turn stopped sending parts although more were due. The event loop does not sleep in that case, so
    /// all the time since then was spent on other work.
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
            now + now.since(paused_at) / WORK_TO_SNAPSHOT_RATIO
        });
        while self.paused_at.is_none() && send() {
            self.paused_at = Some(clock()).filter(|now| *now >= until);
        }
    }
}

/// Flushes Raft's messages once. Returns whether a snapshot part was sent, and another message is due at once.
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
    use crate::member::{ConnectionId, Member, Options, Request};
    use crate::redis::{Protocol, find_write};
    use leasekv::id::Id;

    /// Gives each member but `absent` 100 turns, one every 20 ms. Returns the number of snapshot parts of each turn that has any.
    fn run(members: &mut [Member], now: &mut Time, absent: Option<u16>) -> Vec<usize> {
        let mut parts = Vec::new();
        for _ in 0..100 {
            *now = *now + Duration::from_millis(20);
            for id in (0..3).filter(|id| Some(*id) != absent) {
                let member = &mut members[usize::from(id)];
                member.advance_timed(|| *now, 0);
                member.drain_outgoing(|_, _| {});
                let sent = Vec::from_iter(member.take_messages().filter(|it| Some(it.to.0) != absent));
                if let Some(write) = member.take_write() {
                    member.note_durable(*now, write.number);
                }
                parts.push(sent.iter().filter(|it| matches!(it.message.body, Body::Snapshot(_))).count());
                sent.into_iter().for_each(|it| members[usize::from(it.to.0)].receive(*now, Id(id), it.message));
            }
        }
        parts.retain(|count| *count > 0);
        parts
    }

    #[test]
    fn a_leader_begins_with_one_part_and_sends_more_after_a_long_turn() {
        let mut now = Time::ZERO;
        let mut members = [0, 1, 2].map(|id| {
            let addresses = (0..3).map(|id| (Id(id), format!("host:{id}"))).collect();
            let options = Options { log_bytes: 0, ..Options::default() };
            Member::start(Id(id), addresses, 7, options, None, id.into(), now).expect("it is new")
        });
        run(&mut members, &mut now, None);
        let leader = members.iter().position(|it| it.consensus().is_leader()).expect("a leader");
        let (spec, protocol) = (find_write(b"set").expect("a command"), Protocol::Resp2);
        for key in 0..10 {
            let request =
                Request { connection: ConnectionId(key), protocol, is_readonly: false, spec, arrived_at: now };
            members[leader].submit(request, &[b"set", &key.to_le_bytes(), &[0; 60_000]]);
            run(&mut members, &mut now, Some((leader as u16 + 1) % 3));
        }
        assert_eq!(run(&mut members, &mut now, None), [1, 9]);
    }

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
