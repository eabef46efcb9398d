//! The key-value store: it applies the log's commands and serves clients.
//!
//! - **A put** goes to the leader (`handle_put` in `service.rs`). Its entry names an *answerer*, usually a follower,
//!   which sends `ok` when it applies the entry. A put that is known to be answered is *settled*. If the answerer seems
//!   to have failed, the leader logs a *take-over* and answers in its place (`replies/answers.rs`).
//! - **A get** is answered from the leader's store (`handle_get`). It needs a lease, or else the commit of a new entry.
//!   Even with a lease, it waits for earlier puts to its key, which a follower may already have answered (`reads.rs`).
//! - Other replicas redirect a request to the leader, or hold it until they know one.
//!
//! This module defines the commands in the log of [`consensus`](crate::consensus). From there it reads who leads in
//! which term, what is committed, and whether there is a lease. It must not depend on votes or on Raft's messages and,
//! like consensus, it must not use sockets, clocks or threads.
//!
//! It also depends on [`routes`](crate::routes), because the last follower on a put's route answers the client:
//! - It asks where the next route ends, who is silent, and whether the leader doubts its quorum or is idle.
//! - It tells which followers still owe answers, and how many gets wait. It also asks `routes` to send a take-over
//!   to the answerer that it replaces, if that one seems dead.
//!
//! With the option `plan=star` there are no routes, and the leader answers puts, as in plain Raft. A former leader
//! answers only the puts that it has logged itself and, until it has done so, those of the same client and key.
//!
//! | file | content |
//! | --- | --- |
//! | [`client`] | requests from clients, and the answers to them |
//! | [`command`] | the commands in the log |
//! | [`store`], `chunks` | the keys and values |
//! | `hash` | a hash function for strings |
//! | `frozen` | immutable copies of the store, and their text in snapshots |
//! | [`service`] | applying the log, and serving, holding or redirecting requests |
//! | `reads` | when the leader may answer a get |
//! | `waiting`, `queue` | requests that wait outside of the log |
//! | `first_puts` | which puts are urgent, because their clients have stored nothing yet |
//! | `long_waits` | logging why the leader holds back an answer |
//! | `redirects` | detecting clients that could not reach the leader |
//! | [`replies`] | which replica answers a put, and when |
//! | [`options`] | all constants, with their units, reasons and constraints |
//! | `fingerprint` | hashes of the state for the model checker |

mod chunks;
pub mod client;
pub mod command;
mod fingerprint;
mod first_puts;
mod frozen;
mod hash;
mod long_waits;
pub mod options;
mod queue;
mod reads;
mod redirects;
pub mod replies;
pub mod service;
pub mod store;
mod waiting;

pub use client::{Answer, Operation, Outcome, Request};
pub use command::{Command, Put, TakeOver};
pub use options::Options;
pub use replies::AnswerReport;
pub use service::Service;
