//! The key-value store: it applies the log's commands and serves clients.
//!
//! It uses [`consensus`](crate::consensus) and defines the commands in its log. It must not depend on how replicas
//! agree (terms, votes, routes) and, like consensus, it must not use sockets, clocks or threads.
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
//! | `long_waits` | logging why the leader holds back an answer |
//! | `redirects` | detecting clients that could not reach the leader |
//! | [`replies`] | which replica answers a put, and when |
//! | [`options`] | all constants, with their units, reasons and constraints |
//! | `mistakes` | classic mistakes that tests can switch on, to test the checks |
//! | `fingerprint` | hashes of the state for the model checker |

mod chunks;
pub mod client;
pub mod command;
mod fingerprint;
mod frozen;
mod hash;
mod long_waits;
pub mod mistakes;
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
