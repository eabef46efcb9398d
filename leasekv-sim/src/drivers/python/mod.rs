//! Runs unmodified Python replicas in virtual time, so that a seed reproduces a run.
//!
//! Most student replicas are a single-threaded loop around a UDP socket and a clock. At startup, Python automatically
//! imports our `sitecustomize.py`, which replaces clocks, random numbers and sockets with simulated ones. The replica
//! and the simulator then take turns running. A replica is refused if it depends on real time in any other way, for
//! example through threads.
//!
//! | file | contents |
//! | --- | --- |
//! | `sitecustomize.py` | loads the next file into the replica's process, or says why it cannot |
//! | `leasekv_virtual_time.py` | the simulated clocks, random numbers and sockets |
//! | `raw_output` | what a process writes past Python's `sys.stdout` and `sys.stderr` |
//! | [`timings`] | simulated execution times |
//! | `process` | one replica's process, and the connection to it |
//! | [`run`] | makes one run: the main loop in virtual time |

mod process;
mod raw_output;
pub mod run;
pub mod timings;
