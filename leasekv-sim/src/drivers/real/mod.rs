//! Runs the replicas as real processes, in real time.
//!
//! | file | contents |
//! | --- | --- |
//! | [`processes`] | a run: main loop, clock, routing |
//! | `sockets` | one socket for each replica, and waiting for all of them |
//! | [`children`] | starts, kills, stops and restarts replicas |
//! | [`replica_process`] | one process of a replica, until it and its descendants are gone |
//! | [`reading`] | reads the output of a process |
//! | [`directories`] | the replicas' directories |
//! | [`guard`] | prepares a process before it executes the replica's program |
//! | [`strays`] | finds processes that have left a replica's process group |
//! | [`watchdog`] | a second process that ends the replicas if the simulator was killed |
//! | `printed` | the replicas' output |
//! | [`signals`] | turns signals into something that a poll can wait for |
//! | `load_monitor` | detects delays that the machine causes |
//! | `state_lines` | the states that replicas report |
//!
//! A replica can be any program that speaks the protocol of the university course CS 3700. So this module must not
//! depend on this project's own replica, with two exceptions:
//! - the format of the optional state reports ([`course::state`](leasekv::course::state))
//! - the environment variable that tells a replica its data directory
//!
//! This module must never leave a process behind.

pub(crate) mod children;
pub(crate) mod directories;
pub(crate) mod guard;
mod load_monitor;
pub(super) mod printed;
pub(crate) mod processes;
pub(crate) mod reading;
pub(crate) mod replica_process;
pub(crate) mod signals;
mod sockets;
pub(super) mod state_lines;
pub(crate) mod strays;
pub(crate) mod watchdog;
