//! Config files. A config describes a run and the criteria for passing. Seventeen of the built-in configs come from the
//! university course CS 3700, and form the standard test suite.
//!
//! | file | contents |
//! | --- | --- |
//! | `file` | reads a whole config file into a [`Config`] |
//! | `built_in` | the config files that the program contains |
//! | `events` | faults at a fixed time |
//! | `disk` | faults of the replicas' disks |
//! | `faults` | network and clock faults that last for the whole run |
//! | `metric` | the metrics by which runs are judged |
//! | `repeated_keys` | finds the keys that a file has twice |
//! | `section` | reads one object of a config file: types, ranges, error messages |
//! | `suite` | the seventeen tests: their order, groups and descriptions |
//! | `warnings` | what a valid config asks for in vain |
//!
//! This module must not depend on how a run proceeds, nor on how it is judged.

pub(crate) mod built_in;
mod disk;
mod events;
mod faults;
mod file;
mod metric;
mod repeated_keys;
mod section;
pub(crate) mod suite;
mod warnings;

pub(crate) use disk::DEFAULT_DISK_FAULTS;
pub(crate) use events::PlannedEvent;
#[cfg(test)]
pub(crate) use faults::DRIFT_BOUND_PPM;
pub use faults::Faults;
pub(crate) use faults::Latency;
pub use file::Config;
pub(crate) use file::MIN_LIFETIME_SECONDS;
#[cfg(test)]
pub(crate) use file::tests;
pub(crate) use metric::Metric;
pub(crate) use repeated_keys::repeated_keys;
pub(crate) use section::as_number;
pub(crate) use warnings::warnings;
