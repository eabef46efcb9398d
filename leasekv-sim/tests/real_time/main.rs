//! Tests of the bench with this project's replicas as processes, in real time. They mostly wait, so they are one test
//! program: cargo runs the tests of a program at the same time, but the programs one after another.

mod course_faults;
mod durable;
mod extra_faults;
