//! `--check`: checks whether a history file is linearizable.
//!
//! The module [`linearizability`](leasekv::linearizability) does the check; this one reads the file and reports the
//! result.

use std::io::Write;
use std::path::Path;
use std::time::Instant;

use crate::verdict::causes::plural;
use leasekv::linearizability::history::History;
use leasekv::linearizability::{Outcome, check};

use crate::input;

pub(crate) const LINEARIZABLE: u8 = 0;
/// The exit status for a history that is not linearizable.
pub(crate) const VIOLATED: u8 = 1;
/// The exit status for an inconclusive result: no violation was found, but some key's history took too long to check.
pub(crate) const UNDECIDED: u8 = 3;

/// Checks a history file, or the standard input if `path` is `-`, and writes the result to `to`. Returns the exit
/// status: [`LINEARIZABLE`], [`VIOLATED`] or [`UNDECIDED`].
///
/// # Errors
///
/// A description of the problem with the file, in one line.
pub(crate) fn check_file(path: &Path, to: &mut impl Write) -> Result<u8, String> {
    let shown = input::name(path);
    let start = Instant::now();
    let history = History::read(input::open(path)?).map_err(|error| format!("{shown}: {error}"))?;
    if history.operations.is_empty() {
        return Err(format!("{shown}: there is no operation to check"));
    }
    let outcome = check(&history.operations);
    let seconds = start.elapsed().as_secs_f64();
    let operations = plural(history.operations.len() as u64, "operation");
    let (status, verdict, picture) = match &outcome {
        Outcome::Linearizable { keys } => {
            let verdict = format!("linearizable, {operations} on {}", plural(*keys as u64, "key"));
            (LINEARIZABLE, verdict, String::new())
        }
        Outcome::Violation(violation) => {
            let mut verdict = format!("not linearizable, {operations}, violated keys: {}", violation.violated_keys);
            if violation.undecided_keys > 0 {
                verdict += &format!(", too hard to decide: {}", violation.undecided_keys);
            }
            (VIOLATED, verdict, format!("\n{violation}\n"))
        }
        Outcome::GaveUp { keys, key, states } => {
            let verdict = format!(
                "undecided, {operations}, keys too hard to decide: {keys}; \
                 gave up on {key:?} after {states} states"
            );
            (UNDECIDED, verdict, String::new())
        }
    };
    // Ignore an error: it means that the output is not read any more. The exit status still reports the result.
    let _ = write!(to, "{shown}: {verdict} ({seconds:.2} s)\n{picture}").and_then(|()| to.flush());
    Ok(status)
}
