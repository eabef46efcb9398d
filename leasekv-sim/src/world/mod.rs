//! The simulation of clients, network and faults. It is a state machine without I/O.
//!
//! A driver runs the replicas. It reports events to the simulation, and carries out the resulting actions. One driver
//! runs processes in real time. Two others run Python programs or in-process replicas in virtual time.
//!
//! | file | contents | must never |
//! | --- | --- | --- |
//! | `simulation` | the whole simulation: it passes messages on, makes requests and executes events | judge a run |
//! | `interface` | the interface to a driver: inputs and actions | |
//! | `output` | the actions for the driver, and the records of a run | influence a run |
//! | `turn` | the state of a turn, which is a round of the simulator's main loop | route or fire anything |
//! | `replica_states` | which replicas are alive, paused or ignored | depend on the reasons |
//! | `client` | the clients' requests, and their reactions to answers | send anything |
//! | `network` | which messages are lost or blocked | deliver anything |
//! | `message_faults` | which messages are delayed or duplicated | deliver anything |
//! | `storm` | when the retries of a storm are passed on | drop or reorder messages between replicas |
//! | `schedule` | the times of requests and events | depend on what they do |
//! | `put_tracker` | detects puts acknowledged before a quorum could have confirmed them | influence anything |
//! | `observer` | collects observations that help to explain the result | influence anything |
//! | `failures` | describes the attempts that count as failures, and the slowest request | influence anything |
//! | [`random`] | one stream of random numbers for each purpose, all from one seed | share a stream |
//!
//! This module must never use sockets, clocks, threads, files or JSON, nor depend on how replicas agree. A message
//! between replicas is an opaque payload that is passed on unread.

pub(crate) mod client;
mod failures;
pub(crate) mod interface;
pub(crate) mod message_faults;
pub(crate) mod network;
pub(crate) mod observer;
mod output;
pub(crate) mod put_tracker;
pub mod random;
pub(crate) mod replica_states;
pub(crate) mod schedule;
pub(crate) mod simulation;
pub(crate) mod storm;
pub(crate) mod turn;

/// The target of the simulation's log messages. They begin with the run's time, so the logger adds nothing.
pub(crate) const LOG_TARGET: &str = "leasekv_sim::network";
