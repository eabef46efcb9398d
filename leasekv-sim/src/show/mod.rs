//! Output for people.
//!
//! | file | contents |
//! | --- | --- |
//! | [`output`] | a run as text |
//! | `reasons` | the causes of a run's result |
//! | `repeats` | the tests of a suite that fail for one cause |
//! | `why`, `excerpt` | the explanation of a failure, and the source in it |
//! | [`strip`] | a chart of a run: leaders, faults, waiting requests |
//! | [`table`] | the table that the command `all` prints after its last test |
//! | [`summary`] | tables for many runs |
//! | [`failure_kinds`] | the kinds of failures in many runs |
//! | [`changes`] | the comparison with earlier runs |
//! | `wrap` | breaks lines at the terminal's width |
//! | [`paint`] | colours |
//! | [`terminal`] | writes lines to stdout and a progress bar to stderr, on its own thread |
//! | [`progress`] | the progress bars |
//!
//! This module must never decide whether a run passes, nor depend on the driver that executed the run. Only `terminal`
//! and `progress` print anything. The other files just build strings.

pub(crate) mod changes;
mod excerpt;
pub(crate) mod failure_kinds;
pub(crate) mod output;
pub(crate) mod paint;
pub(crate) mod progress;
pub(crate) mod reasons;
pub(crate) mod repeats;
pub(crate) mod strip;
pub(crate) mod summary;
pub(crate) mod table;
pub(crate) mod terminal;
pub(crate) mod why;
pub(crate) mod wrap;

/// A test fixture: a sample report. All its numbers differ, so that tests notice swapped fields.
#[cfg(test)]
pub(crate) mod golden;
