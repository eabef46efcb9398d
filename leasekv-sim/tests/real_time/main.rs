//! Tests that run the simulator in real time, with leasekv replicas as separate processes.
//!
//! The tests spend most of their time waiting. They share one test binary so that Cargo runs them in parallel.

mod course_faults;
mod durable;
mod extra_faults;
