//! Runs unmodified Python replicas in virtual time, so that a seed reproduces a run.
//!
//! Most replicas for the course have a single thread: a loop around a UDP socket and a clock. Python imports a module
//! called `sitecustomize` before the program. The module of this name in this folder replaces clocks, random numbers
//! and sockets, and lets the program and the driver run alternately. A program that uses anything else that depends on
//! real time, for example threads, is refused with an error message.
//!
//! | file | contents |
//! | --- | --- |
//! | `sitecustomize.py` | runs inside the replica's process |
//! | [`pace`] | the times that programs take |
//! | `process` | one replica's process, and the connection to it |
//! | [`run`] | makes one run: the main loop in virtual time |

pub mod pace;
mod process;
pub mod run;
