//! The one budget for all memory that clients make the server hold.
//!
//! No fixed size is both safe beside many keys and generous beside few. So the budget follows the measured process: **clients
//! may hold half of what the keys could still take without them.** The other half remains for the copies that requests and
//! replies make on their way, for the kernel's socket buffers, and for the keys. The budget stays the same when clients take or
//! release memory, so it is computed only twice in a turn.
//!
//! | what is held | where it is added | when the budget is used up |
//! | --- | --- | --- |
//! | incomplete requests and transactions | the event loop's `intake` | the client waits, but one at a time may finish |
//! | replies | `admission`, and the member's `paused` | requests with long replies wait |
//! | published messages, invalidations, `MONITOR` | `commands::channels::PushBudget` | receivers above an equal share are closed |
//! | subscriptions | `commands::channels` | a new one gets `OOM`, unless the client has few |
//! | blocked requests with many keys | `admission` | a new one gets `OOM` |
//! | tracked keys | the member's `tracking` | the oldest are invalidated |
//! | keyspace notifications that await delivery | `redis::channels` | beyond the budget, and at least 16 MiB, their subscribers are closed |
//! | unused capacity, and the buffers of TLS | `connections` | it is freed, and less is encrypted ahead |
//! | unsent bytes in the kernel | `TCP_NOTSENT_LOWAT` | they stay in the server, and count as replies |
//!
//! Requests, replies, blocked requests and tracked keys each keep a quarter of the budget, however much the others hold.
//! Otherwise subscriptions, which never drain, would stop all replies. `--max-buffers` also limits each, except blocked requests.
//!
//! Slow clients can hold their part for long. So clients that need little may exceed it, together by up to a half.
//! Beyond that, a client that has read its replies still gets one more, if that is within an equal share of the budget.
//!
//! The tests in `simulation::memory` check that these counts are complete.

use super::connections::BufferUsage;
use super::unsent::UnsentBytes;
use crate::member::may_wait;
use crate::redis::Spec;
use crate::redis::request_limits::ALWAYS_ALLOWED_BYTES;

/// The member's memory for each key of a blocked request, as measured.
const WAITER_KEY_BYTES: usize = 320;
/// A blocked request with this many arguments is never refused. `--max-clients` bounds the memory of all such requests.
const FEW_ARGUMENTS: usize = 16;

/// The memory that a request takes if it blocks on many keys; 0 for all other requests.
#[inline]
pub(super) fn waiter_bytes(spec: &Spec, args: &[&[u8]]) -> usize {
    if args.len() > FEW_ARGUMENTS && may_wait(spec, args) { WAITER_KEY_BYTES * spec.keys(args).count() } else { 0 }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientBudget {
    pub bytes: usize,
    /// The memory of the member's table of tracked keys.
    tracked_bytes: usize,
}

impl ClientBudget {
    /// The budget of a process that is not measured.
    pub(crate) const UNLIMITED: ClientBudget = ClientBudget { bytes: usize::MAX / 2, tracked_bytes: 0 };

    /// `room` is what the process has left until data can no longer be added.
    pub(crate) fn new(room: isize, usage: BufferUsage, tracked_bytes: usize) -> ClientBudget {
        let held = usage.bytes() - usage.expected + tracked_bytes;
        ClientBudget { bytes: (held.saturating_add_signed(room) / 2).max(ALWAYS_ALLOWED_BYTES), tracked_bytes }
    }

    /// The budget for a kind of which `own_bytes` are held.
    fn beside_others(self, usage: BufferUsage, own_bytes: usize) -> usize {
        self.bytes.saturating_sub(usage.bytes() + self.tracked_bytes - own_bytes).max(self.bytes / 4)
    }

    pub(crate) fn for_requests(self, usage: BufferUsage) -> usize {
        self.beside_others(usage, usage.requests)
    }

    pub(crate) fn for_replies(self, usage: BufferUsage) -> usize {
        self.beside_others(usage, usage.replies)
    }

    pub(crate) fn for_waiters(self, usage: BufferUsage) -> usize {
        self.beside_others(usage, usage.waiters)
    }

    pub(crate) fn for_tracking(self, usage: BufferUsage) -> usize {
        self.beside_others(usage, self.tracked_bytes)
    }

    /// The memory for unused capacity and the buffers of TLS, which save reallocations and system calls.
    pub(crate) fn for_overhead(self) -> usize {
        (self.bytes / 8).max(ALWAYS_ALLOWED_BYTES)
    }

    /// The unsent bytes that the kernel may hold for each of `clients`, which together get an eighth of the budget.
    pub(crate) fn unsent_bytes(self, clients: usize) -> UnsentBytes {
        UnsentBytes::near(self.bytes / 8 / clients.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn usage(requests_mib: usize, replies_mib: usize, expected_mib: usize) -> BufferUsage {
        let [requests, replies, expected] = [requests_mib, replies_mib, expected_mib].map(|mib| mib * MIB);
        BufferUsage { requests, replies, expected, ..BufferUsage::default() }
    }

    #[test]
    fn clients_may_hold_half_of_the_room_that_there_is_without_them_and_always_8_mib() {
        for (room_mib, usage, tracked_mib, budget_mib) in [
            (200, usage(0, 0, 0), 0, 100),
            (140, usage(10, 20, 0), 30, 100),
            (190, usage(10, 20, 20), 0, 100),
            (17, usage(0, 0, 0), 0, 8),
            (-40, usage(30, 0, 0), 0, 8),
        ] {
            assert_eq!(
                ClientBudget::new(room_mib << 20, usage, tracked_mib * MIB).bytes / MIB,
                budget_mib,
                "{usage:?}"
            );
        }
    }

    #[test]
    fn each_kind_gets_what_the_others_leave_and_at_least_a_quarter() {
        let budget = ClientBudget { bytes: 100 * MIB, tracked_bytes: 5 * MIB };
        let parts = |usage| [budget.for_requests(usage), budget.for_replies(usage), budget.for_tracking(usage)];
        assert_eq!(parts(usage(10, 20, 0)), [75, 85, 70].map(|mib| mib * MIB));
        assert_eq!(parts(usage(95, 0, 0)), [95, 25, 25].map(|mib| mib * MIB));
    }

    #[test]
    fn spare_buffers_may_take_an_eighth_of_the_budget_and_always_8_mib() {
        let limits =
            [8, 64, 72, 8_000].map(|mib| ClientBudget { bytes: mib * MIB, tracked_bytes: 0 }.for_overhead() / MIB);
        assert_eq!(limits, [8, 8, 9, 1_000]);
    }

    #[test]
    fn the_sockets_share_an_eighth_of_the_budget() {
        let budget = ClientBudget { bytes: 256 * MIB, tracked_bytes: 0 };
        let values = [0, 8, 9, 100, 10_000].map(|clients| budget.unsent_bytes(clients).option_value());
        assert_eq!(values, [0, 0, 2 << 20, 256 << 10, 16 << 10]);
    }
}
