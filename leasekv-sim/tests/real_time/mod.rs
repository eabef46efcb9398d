//! Tests that run the simulator in real time, with leasekv replicas as separate processes.

mod course_faults;
mod durable;
mod extra_faults;
