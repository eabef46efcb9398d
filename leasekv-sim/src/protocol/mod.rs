//! The protocol between clients, replicas and the simulator, as defined by the CS 3700 university course.
//!
//! | file | contents | must not depend on |
//! | --- | --- | --- |
//! | `roster` | the IDs of replicas and clients | which replicas are alive or lead |
//! | [`message`] | requests, answers and messages between replicas, as data | how messages are encoded |
//! | `datagram` | encodes and decodes messages as JSON | what messages mean, where they come from |
//! | `python` | accepts `NaN` and `Infinity`, as Python does | how the parsed values are used |
//! | `stderr` | finds the error in the output of a crashed replica | how the output is read |
//!
//! This module must not depend on how replicas agree, nor on the settings of a run, and must never use a socket.

pub(crate) mod datagram;
pub mod message;
mod python;
pub(crate) mod roster;
pub(crate) mod stderr;
