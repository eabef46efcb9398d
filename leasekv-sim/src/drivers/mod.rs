//! A driver connects replicas to the simulation in `world`. It feeds events to the simulation, and carries out the
//! actions that the simulation returns.
//!
//! | module | drives | must not depend on |
//! | --- | --- | --- |
//! | [`real`] | processes in real time, through UDP sockets | how replicas agree |
//! | [`python`] | unmodified replicas in Python, in virtual time | how replicas agree |
//! | [`virtual_time`] | embedded replicas in virtual time, with checks after every step | clocks, and randomness without a seed |
//!
//! A driver must never decide anything that the simulation decides.

pub mod python;
pub mod real;
pub mod virtual_time;
