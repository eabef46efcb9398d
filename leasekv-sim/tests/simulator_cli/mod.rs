//! Tests of the simulator as a user sees it: its program, real processes and real signals.
//!
//! Most tests in real time use the minimal program `echo_replica`, or a small script, as the replica. Tests in virtual
//! time use the built-in replica.

pub(crate) mod bench;
mod course_fidelity;
mod draws;
mod endings;
mod files;
mod kept;
mod logging;
mod many;
mod messages;
mod reasons;
mod runs;
mod several;
mod usage;
