//! Why an import has ended, and what the operator can do next.

use super::selection::{MARKER, Selection};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub problem: String,
    pub next: NextStep,
}

/// How the keys can still be imported, once the problem is solved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Continue,
    /// The source may have lost keys, whose copies another run would refuse to remove.
    StartOver,
    /// The keys are at another address, and the marker names this one.
    NameMaster,
}

impl NextStep {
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

    /// Adds the next step, for a target that has the marker.
    pub(super) fn unfinished(self, selection: &Selection) -> Error {
        let marker = format!("delete the key {MARKER} in its database {}", selection.marker_database());
        let emptying = match selection.database {
            Some(_) => format!("empty the target's database {}, {marker}", selection.scope().start),
            None => "empty the target".to_owned(),
        };
        let step = match self.next {
            NextStep::Continue => "Run the same command again to continue it".to_owned(),
            NextStep::StartOver => format!("To start again, save what you need, {emptying}, and import once more"),
            NextStep::NameMaster => {
                format!("To start again, save what you need, {emptying}, and name the present master's own address")
            }
        };
        self.with_line(&format!("The import is not finished. {step}. To use the target as it is, {marker}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tools::import::test_servers::{assert_has, options};

    #[test]
    fn the_advice_names_the_databases_of_the_target() {
        for (given, expected) in [
            ("", "empty the target, and import once more & in its database 0"),
            ("database=3", "empty the target's database 3, delete the key leasekv:import in its database 0"),
            ("database=3 into=5", "empty the target's database 5, delete the key leasekv:import in its database 5"),
        ] {
            let selection = Selection::read(&options(given)).expect(given);
            assert_has(&NextStep::StartOver.after("lost").with_line("more").unfinished(&selection).problem, expected);
        }
    }
}
