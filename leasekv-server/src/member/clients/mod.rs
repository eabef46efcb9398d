//! A member's clients: their requests while they wait, their replies, and their caches.
//!
//! | module | contents |
//! | --- | --- |
//! | `request` | a request, and the connection that it came from |
//! | `replies` | replies and invalidations that the driver has not taken yet |
//! | `served` | pops that the leader has run in a trial, until their entry is applied |
//! | `tracking` | tells clients with caches which keys have changed |
//! | `claims` | lets blocked clients at different members take turns |
//! | `waiters` | the blocking requests, with their states and queues |
//! | `blocked` | decides when they wait and run |
//! | `paused` | reads that wait until their client has taken earlier replies |
//! | `proposal` | the requests that share a log entry |
//! | `connections` | the connections of both ports, and the paths of their requests |
//! | `unconfirmed` | reads that wait for a round, and the requests behind them |
//! | `direct` | the direct path: requests that wait for the log, a round or a leader |

mod blocked;
#[cfg(test)]
mod blocked_tests;
mod claims;
mod connections;
mod direct;
mod paused;
mod proposal;
mod replies;
mod request;
mod served;
pub(crate) mod tracking;
mod unconfirmed;
mod waiters;

pub(crate) use blocked::may_wait;
pub(super) use blocked::{Admission, Blocked, SkipCheck};
pub use claims::Claim;
pub(super) use connections::{Clients, RequestPath};
pub(super) use direct::Requests;
pub(crate) use paused::REPLY_BYTES_PER_TURN;
pub(super) use proposal::{Load, Proposal, TriedReplies};
pub(crate) use replies::Delivery;
pub use replies::{Outgoing, SHORT_REPLY_BYTES};
pub use request::{ConnectionId, NOBODY, Request};
pub(super) use request::{Interest, Packed, Submitted};
pub(crate) use request::{NOBODY_DIRECT, Port, Viewers};
pub(super) use served::{Pop, SERVED_TIMEOUT};
