//! The error that ends an import, with advice on what the operator can do next.
//!
//! The *source* is the Redis that is copied, and the *target* is the cluster that receives the keys. The
//! [marker](super::writer) is a key in the target that records the progress of an unfinished import.

use super::selection::{MARKER, Selection};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub problem: String,
    pub next: NextStep,
}

/// How the keys can still be imported, once the problem is solved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Run the same command again.
    Continue,
    /// Empty the target first. The source may have lost keys, so another run would keep their copies, and could not
    /// make both sides equal.
    StartOver,
    /// Empty the target, and import from the master. The marker records the source's address, so this import cannot be
    /// continued from another address.
    NameMaster,
}

impl NextStep {
    /// Builds an error that reports `problem`, and recommends this step.
    pub(super) fn after(self, problem: impl Into<String>) -> Error {
        Error { problem: problem.into(), next: self }
    }
}

impl From<String> for Error {
    fn from(problem: String) -> Error {
        NextStep::Continue.after(problem)
    }
}

impl From<&str> for Error {
    fn from(problem: &str) -> Error {
        NextStep::Continue.after(problem)
    }
}

impl Error {
    pub(super) fn with_line(self, line: &str) -> Error {
        self.next.after(format!("{}\n{line}", self.problem))
    }

    /// Appends the advice on how to go on. Use this once the marker is stored in the target.
    pub(super) fn unfinished(self, selection: &Selection) -> Error {
        let marker = format!("delete the key {MARKER} in its database {}", selection.marker_database());
        let emptying = match selection.database {
            Some(_) => format!("empty the target's database {}, {marker}", selection.scope().start),
            None => "empty the target".to_owned(),
        };
        let step = match self.next {
            NextStep::Continue => "Run the same command again to continue it".to_owned(),
            NextStep::StartOver => format!("To start again, save what you need, {emptying}, and run the import again"),
            NextStep::NameMaster => {
                format!(
                    "To start again, save what you need, {emptying}, and name the current master's own address as the \
                     source"
                )
            }
        };
        self.with_line(&format!("The import is not finished. {step}. To use the target as it is, {marker}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{assert_has, options};

    #[test]
    fn the_advice_names_the_databases_of_the_target() {
        for (given, expected) in [
            ("", "empty the target, and run the import again & in its database 0"),
            ("database=3", "empty the target's database 3, delete the key leasekv:import in its database 0"),
            ("database=3 into=5", "empty the target's database 5, delete the key leasekv:import in its database 5"),
        ] {
            let selection = options(given).selection;
            assert_has(&NextStep::StartOver.after("lost").with_line("more").unfinished(&selection).problem, expected);
        }
    }
}
