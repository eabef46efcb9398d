//! Runs leasekv replicas inside the simulator's process. Time is virtual, which makes a run thousands of times faster.
//! The replicas' invariants are checked after every step.
//!
//! | file | contents |
//! | --- | --- |
//! | [`run_spec`] | the settings of a run |
//! | [`run`] | makes one run and returns its results |
//! | `driver` | the main loop, with queues instead of sockets; restarts from disks |
//! | `checks` | checks the replicas' invariants |
//! | `clocked` | a replica with its own clock |
//! | `translate` | converts between the replicas' messages and the simulator's |
//! | `queue` | messages on their way to replicas |
//! | `inboxes` | messages from replicas to the simulator |
//! | `speaker` | tracks which replica is running, to label log messages |
//! | `oversleep` | the delays with which the simulator wakes up |
//! | `transcript` | everything that happens in a run, as text |
//! | `recorder` | records the data for a trace |
//!
//! The simulator's `world` module knows nothing about Raft, and the replicas know nothing about the simulator. Only
//! this module connects the two.
//!
//! A seed must reproduce a run byte for byte. So this module must never read a real clock, and derives all random
//! numbers from the seed.

mod checks;
mod clocked;
mod driver;
pub(super) mod inboxes;
pub(super) mod oversleep;
pub(super) mod queue;
mod recorder;
pub mod run;
pub mod run_spec;
pub(crate) mod speaker;
mod transcript;
mod translate;
