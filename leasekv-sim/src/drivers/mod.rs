//! A driver connects replicas to the simulation in `world`. It feeds events to the simulation, and carries out the
//! actions that the simulation returns.
//!
//! | module | drives | must not depend on |
//! | --- | --- | --- |
//! | `real` | processes in real time, through UDP sockets | how replicas agree |
//! | `python` | unmodified replicas in Python, in virtual time | how replicas agree |
//! | [`virtual_time`] | in-process replicas in virtual time, checked after every step | clocks, unseeded randomness |
//!
//! A driver must leave decisions to the simulation, such as when to send a request or partition the network.

pub(crate) mod python;
pub(crate) mod real;
pub mod virtual_time;
