//! How the leader turns direct and forwarded requests into log entries.
//!
//! | module | contents |
//! | --- | --- |
//! | `space` | decides whether writes have room in memory and on the disks |
//! | `serving` | serves blocked clients right after the write that makes their key ready |
//! | `trying` | runs scripts and other expensive requests in a trial before they are logged |
//! | `proposer` | decides when the leader creates a log entry, and what it holds |
//!
//! A *direct* request comes from a client of the leader's own cluster port (`--listen`). A *forwarded* request is
//! [passed on](crate::member::forwarding) to the leader by the member to which its client is connected. In a
//! [*trial*](crate::redis::keyspace::trial), the leader runs requests before logging them, records their writes, and
//! undoes them.

mod proposer;
mod serving;
mod space;
#[cfg(test)]
mod tests;
mod trying;

pub(super) use proposer::{Agenda, Proposer, Step, has_queued};
pub(super) use space::Space;
pub(super) use trying::Sources;
