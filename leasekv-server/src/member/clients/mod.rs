//! The state that a member keeps for its clients: requests that wait, replies that the driver has not taken yet, and
//! the keys that clients cache.
//!
//! The glossary in `docs/code/server.md` defines the terms.
//!
//! | module | contents |
//! | --- | --- |
//! | `request` | a request, and the connection that it came from |
//! | `replies` | replies and invalidations that the driver has not taken yet |
//! | `served` | blocked pops that the leader has run in a trial, and whose replies wait for the commit |
//! | `returns` | puts back the elements that were popped for clients that have gone |
//! | `given_up` | drops the writes of clients that have timed out during a long script |
//! | `costs` | estimates the leader's work for a request, so that connections take turns |
//! | `tracking` | `CLIENT TRACKING`: sends invalidations to clients that cache keys |
//! | `claims` | keeps the order of arrival among clients that are blocked at different members |
//! | `waiters` | the blocking requests, with their states and queues |
//! | `idle` | when pending entries become idle enough for a blocked `XREADGROUP … CLAIM` |
//! | `blocked` | decides when blocking requests wait and run |
//! | `paused` | reads that wait until their client has taken earlier replies |
//! | `proposal` | the requests that share a log entry |
//! | `connections` | the connections of both ports, and the paths of their requests |
//! | `unconfirmed` | reads that wait for a quorum to confirm the leader, and the later requests of their connections |
//! | `direct` | requests that only the leader serves, while they wait for a commit, a quorum or a leader |

mod blocked;
#[cfg(test)]
mod blocked_tests;
mod claims;
mod connections;
mod costs;
mod direct;
mod given_up;
mod idle;
mod paused;
mod proposal;
mod replies;
mod request;
mod returns;
mod served;
pub(crate) mod tracking;
mod unconfirmed;
mod waiters;

pub(crate) use crate::redis::keyspace::waiting::may_wait;
pub(super) use blocked::{Admission, Blocked, SkipCheck};
pub use claims::Claim;
pub(super) use connections::{Clients, RequestPath};
pub(crate) use costs::WINDOW_US;
pub(super) use direct::Requests;
pub(super) use given_up::{GivenUp, STALL};
pub(crate) use paused::{ClientRoom, REPLY_BYTES_PER_TURN};
pub(super) use proposal::{Load, Proposal, TriedReplies};
pub use replies::Outgoing;
pub(crate) use replies::SHORT_REPLY_BYTES;
pub use request::{ConnectionId, NOBODY, Request};
pub(super) use request::{Interest, Packed, Submitted};
pub(crate) use request::{NOBODY_DIRECT, Port, Viewers};
pub(super) use returns::EndedRun;
pub(super) use served::{Pop, SERVED_TIMEOUT};
