//! Real-time tests of the bench, with this project's replicas as processes.
//!
//! These tests mostly wait, so they should run in parallel. Cargo does that only within one test binary, so they are
//! all in this one.

mod course_faults;
mod durable;
mod extra_faults;
