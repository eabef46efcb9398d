//! How the leader turns direct and forwarded requests into log entries.
//!
//! | module | contents |
//! | --- | --- |
//! | `space` | decides whether writes have room in memory and on the disks |
//! | `serving` | serves blocked clients right after the write that makes their key ready |
//! | `trying` | runs scripts and other expensive requests in a trial before they are logged |
//! | `proposer` | decides when the leader creates a log entry, and what it holds |
//!
//! The glossary in `docs/code/server.md` defines the terms.

mod proposer;
mod serving;
mod space;
#[cfg(test)]
mod tests;
mod trying;

pub(super) use proposer::{Agenda, Proposer, Step, has_queued};
pub(super) use space::Space;
pub(super) use trying::Sources;
