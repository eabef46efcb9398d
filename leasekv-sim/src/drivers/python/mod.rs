//! Runs unmodified Python replicas in virtual time, so that a seed reproduces a run.
//!
//! Most student replicas are a single-threaded loop around a UDP socket and a clock. At startup, Python automatically
//! imports our `sitecustomize.py`, which replaces clocks, random numbers and sockets with simulated ones. The replica
//! and the simulator then take turns running. A replica is refused if it depends on real time in any other way, for
//! example through threads.
//!
//! | file | contents |
//! | --- | --- |
//! | `sitecustomize.py` | runs inside the replica's process |
//! | [`timings`] | simulated execution times |
//! | `process` | one replica's process, and the connection to it |
//! | [`run`] | makes one run: the main loop in virtual time |

mod process;
pub mod run;
pub mod timings;
