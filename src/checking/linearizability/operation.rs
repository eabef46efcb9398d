//! Operations of clients, and the result of a check.

use std::sync::Arc;

use serde::Deserialize;

use crate::id::Id;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Get,
    Put,
}

/// A client's get or put that took effect or may have taken effect. Each retry is a separate operation.
///
/// All times are nanoseconds on the same clock. If one operation returns exactly when another is invoked, the two count
/// as concurrent. A return time that lies before the invocation is treated as equal to the invocation time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub client: Id,
    /// The number of the client's request. All retries of a request share this number.
    pub request: u32,
    pub kind: Kind,
    pub key: Arc<str>,
    /// The value that a put wrote or a get returned. Different puts may write the same value.
    pub value: Arc<str>,
    pub invoked_ns: u64,
    /// The time at which the operation returned, if it did. A put that never returned may take effect at any time after
    /// its invocation, or never. A get that never returned is ignored.
    pub returned_ns: Option<u64>,
}

/// The result of [`check`](super::check).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every key is linearizable.
    Linearizable { keys: usize },
    /// At least one key is not linearizable.
    Violation(Violation),
    /// No violation was found, but some keys took too long to decide.
    GaveUp {
        /// The number of undecided keys.
        keys: usize,
        /// The first undecided key.
        key: Arc<str>,
        /// The number of states explored for that key before the search gave up.
        states: u64,
    },
}

/// A counterexample to linearizability, made of operations on one key. `Display` draws them on a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The affected key. If several keys have violations, this is the one that appears first in the history.
    pub key: Arc<str>,
    /// The operations that prove the violation, ordered by invocation time. Each get comes with all puts that it could
    /// have read from. The list is minimal, unless shrinking it took too much work.
    pub operations: Vec<Operation>,
    /// An explanation in one sentence.
    pub explanation: String,
    /// The number of keys that are not linearizable.
    pub violated_keys: usize,
    /// The number of keys for which the search gave up without a verdict.
    pub undecided_keys: usize,
}
