//! The violation of a guarantee.

use std::fmt;

/// The violation of a guarantee.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Broken {
    /// The name of the guarantee. Raft's own guarantees have the names from the Raft paper.
    pub promise: &'static str,
    /// A description of the violation, with the replicas and log indices involved.
    pub what: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)
    }
}

pub type CheckResult = Result<(), Broken>;

pub(in crate::checking::promises) fn broken(promise: &'static str, what: String) -> CheckResult {
    Err(Broken { promise, what })
}
