//! Runs requests in a keyspace: single commands, transactions, scripts and trials.
//!
//! | module | contents |
//! | --- | --- |
//! | `dispatch` | runs one read or write |
//! | `transactions`, `scripts` | runs the commands of a transaction or a script |
//! | `no_ops` | recognizes and answers the writes that would change nothing |
//! | `attempt` | runs a request without a log entry, unless it turns out to need one |
//! | `once` | runs a write at most once for a token |
//! | `functions` | loads, lists and deletes libraries of functions |
//! | `old_scripts` | runs scripts as log versions up to 4 do |
//! | [`trial`] | runs requests before they are logged, and undoes them |
//! | `savepoint` | undoes changes, and runs the entries in flight under a trial |
//! | [`outcome`] | the writes of a trial, in parts for the log |
//! | [`waiting`] | the keys and timeouts of blocking requests |
//! | `returns` | puts back what a blocking pop has taken |
//! | `sizes` | estimates of the length of values and replies, and statistics |
//! | `counting` | counts hits, misses and expired keys |
//! | `prefetch` | loads the keys of the next requests into the processor's cache |

pub(super) mod attempt;
#[cfg(test)]
mod attempt_tests;
mod counting;
mod dispatch;
#[cfg(test)]
mod function_tests;
mod functions;
#[cfg(test)]
mod memory_tests;
pub(super) mod no_ops;
mod old_scripts;
mod once;
pub mod outcome;
pub(super) mod prefetch;
#[cfg(test)]
mod return_tests;
pub mod returns;
pub(super) mod savepoint;
mod scripts;
pub(super) mod sizes;
mod transactions;
pub mod trial;
#[cfg(test)]
pub(super) mod trial_tests;
pub mod waiting;

pub use sizes::padding_bytes;
