//! Which replica answers a put, and when.
//!
//! Unlike in textbook Raft, followers answer clients too. Each put should get exactly one answer from the whole
//! cluster, even if replicas fail or the leader changes. A client is redirected only when its put can no longer take
//! effect.
//!
//! | file | content |
//! | --- | --- |
//! | `answers` | a put is relayed from follower to follower; the last one answers, with the leader as fallback |
//! | `ledger` | the puts that may not have been answered yet, and the replicas that have to answer them |
//! | `proposed` | puts that this replica has added to the log as the leader |
//! | [`report`] | what replicas report to each other about answered puts |
//! | `fingerprint` | hashes of the state for the model checker |
//!
//! This module sends nothing itself. It only tells its caller which clients to answer, which entries to append and
//! which replica to wait for.

mod answers;
mod fingerprint;
mod ledger;
mod proposed;
pub mod report;

pub(super) use answers::Replies;
pub use report::AnswerReport;
