//! Decides how much is read from a client, so that incomplete requests stay within [their budget](Shared::request_budget).
//!
//! If all clients simply stopped at the limit, half-received requests would fill the budget, and all would wait for each
//! other. So a client is read if one of these holds, and otherwise waits:
//!
//! 1. The budget has room. Only received bytes count, so that slow senders of long values do not keep others waiting.
//! 2. The client holds less than [`SHORT_BYTES`]. So deletions and operators' commands never wait.
//! 3. Its request is short beside the *reserve*, which is what is left up to [the ceiling](Shared::request_ceiling). Requests of
//!    one length thus leave room for all shorter ones, which need not wait for slow uploads.
//! 4. The client is *finishing*: one at a time may exceed the budget, until its request or transaction is complete.
//!
//! The waiting clients get to finish in the order of their arrival. One that stops sending loses that right after
//! [`FINISHING_TIMEOUT`], and is [closed](super::clients::disconnect_stalled) later. Other members are always read.

use std::collections::VecDeque;
use std::time::Duration;

use crate::server::session::Shared;
use crate::server::session::connections::{Connection, Connections, Remote, SHORT_BYTES};
use leasekv::consensus::Time;

const FINISHING_TIMEOUT: Duration = Duration::from_millis(500);
/// A request counts as short if the reserve holds this many of its length.
const REQUESTS_IN_RESERVE: usize = 16;

/// The clients that the budget has no room for, by the IDs of their connections.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<u64>,
    /// The client that was last allowed to finish. It may have done so since.
    finishing: Option<u64>,
}

/// What a client that holds `begun` bytes may send without the right to finish. Its request is known to have at least
/// `length` bytes. `left` is the unused part of the budget.
fn grant(begun: usize, length: usize, left: usize, reserve: usize) -> Option<usize> {
    let most = SHORT_BYTES + if length <= reserve / REQUESTS_IN_RESERVE { length } else { 0 };
    let bytes = if left >= SHORT_BYTES { left } else { most.saturating_sub(begun) };
    (bytes > 0).then_some(bytes)
}

/// The least length of the request or transaction that a client has begun.
fn known_length(connection: &Connection) -> usize {
    let announced = connection.client().map_or(0, |client| client.transaction_bytes() + client.parser.needed_bytes());
    announced.max(connection.begun_bytes())
}

fn unused_budget(shared: &Shared) -> usize {
    shared.request_budget().saturating_sub(shared.connections.buffer_usage.requests)
}

/// Whether a client has sent nothing for `timeout` before the last poll, although the server would have read it.
pub(super) fn is_silent(connection: &Connection, timeout: Duration, polled_at: Time) -> bool {
    let waits_for_server = connection.is_paused && connection.stuck_since.is_none();
    !(connection.is_ready || connection.intake.is_waiting || waits_for_server)
        && connection.intake.read_at + timeout <= polled_at
}

/// Whether the requests that a client has sent behind a blocked one take too much memory. Such a client cannot wait,
/// because only reading shows whether it has left.
pub(super) fn has_sent_too_far_ahead(connection: &Connection, shared: &Shared) -> bool {
    let usage = shared.connections.buffer_usage;
    let budget = shared.budget.for_requests(usage);
    usage.requests > budget && connection.input.len() > SHORT_BYTES.max(budget / shared.connections.clients.max(1))
}

impl Queue {
    /// The most bytes to read from a connection now. If it is `None`, the client waits for [`take_due`](Self::take_due).
    pub(super) fn allowance(&mut self, connection: &mut Connection, shared: &Shared) -> Option<usize> {
        match connection.remote {
            Remote::Client(_) => {}
            // It may be a member.
            Remote::Unknown { .. } => return Some(unused_budget(shared).max(SHORT_BYTES)),
            _ => return Some(usize::MAX),
        }
        let grant =
            grant(connection.begun_bytes(), known_length(connection), unused_budget(shared), self.reserve(shared));
        if grant.is_none() && self.waiting.is_empty() && self.finisher(shared).is_none() {
            (self.finishing, connection.intake.is_finishing) = (Some(connection.id), true);
        }
        // Reading far beyond the request would leave its successors in the input.
        let bytes = grant.or(connection.intake.is_finishing.then(|| connection.begun_bytes()));
        if bytes.is_none() && !connection.intake.is_waiting {
            self.waiting.push_back(connection.id);
        }
        connection.intake.is_waiting = bytes.is_none();
        bytes
    }

    fn finisher<'s>(&self, shared: &'s Shared) -> Option<&'s Connection> {
        find(self.finishing?, shared).filter(|connection| connection.intake.is_finishing)
    }

    /// The finishing client's request comes on top of the ceiling.
    fn reserve(&self, shared: &Shared) -> usize {
        let finishing = self.finisher(shared).map_or(0, Connection::begun_bytes);
        (shared.request_ceiling() + finishing).saturating_sub(shared.connections.buffer_usage.requests)
    }

    /// Returns the indices of the waiting connections that may now be read. `polled_at` is the time of the last poll.
    pub(super) fn take_due(&mut self, shared: &mut Shared, polled_at: Time) -> Vec<usize> {
        self.waiting.retain(|id| find(*id, shared).is_some_and(|it| it.intake.is_waiting && !it.is_closing));
        let (mut due, mut left) = (Vec::new(), unused_budget(shared));
        if self.finisher(shared).is_none_or(|it| it.is_closing || is_silent(it, FINISHING_TIMEOUT, polled_at))
            && let Some(next) = self.waiting.pop_front()
        {
            if let Some(earlier) = self.finishing.replace(next).and_then(|id| shared.connections.by_id(id)) {
                earlier.intake.is_finishing = false;
            }
            let intake = &mut shared.connections.by_id(next).expect("it was just found").intake;
            (intake.is_finishing, intake.is_waiting) = (true, false);
            due.push(Connections::index_of(next));
        }
        let mut reserve = self.reserve(shared);
        for connection in self.waiting.iter().filter_map(|id| find(*id, shared)) {
            if let Some(bytes) = grant(connection.begun_bytes(), known_length(connection), left, reserve) {
                (left, reserve) = (left.saturating_sub(bytes), reserve.saturating_sub(bytes));
                due.push(Connections::index_of(connection.id));
            }
        }
        due
    }
}

fn find(id: u64, shared: &Shared) -> Option<&Connection> {
    shared.connections.get(Connections::index_of(id)).filter(|connection| connection.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_read_if_the_budget_has_room_or_it_holds_little() {
        for (begun, left, expected) in
            [(90_000, 50_000, Some(50_000)), (0, 0, Some(4_096)), (96, 4_095, Some(4_000)), (4_096, 4_095, None)]
        {
            assert_eq!(grant(begun, begun, left, 0), expected, "{begun} bytes, with {left} left");
        }
    }

    #[test]
    fn beyond_the_budget_a_request_is_read_if_the_reserve_holds_sixteen_of_its_length() {
        assert_eq!([8_000, 8_001].map(|length| grant(4_096, length, 0, 128_000)), [Some(8_000), None]);
    }
}
