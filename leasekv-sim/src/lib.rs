//! The simulator, also called the bench. It tests replicas of a key-value store on an unreliable network, and reports
//! the results. It works with any replica that speaks the protocol of the university course named in the README.
//!
//! No item of this library is meant for other projects: run the program `leasekv-sim`.
//!
//! A module may use the modules above it in this table. A module without I/O uses no sockets, clocks, threads or files.
//! The test `architecture` checks the code against the table.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | `input` | opens the files that the program reads | yes |
//! | [`protocol`] | the university course's protocol: participants, messages and their encoding | no |
//! | [`fault`] | the kinds of faults: kills, pauses, partitions | no |
//! | [`config`] | the settings of a run, its limits, and the seventeen tests | yes |
//! | [`record`] | what happened in a run, as plain data | no |
//! | [`world`] | the simulation: clients, network, faults | no |
//! | `verdict` | judges a run by its records | no |
//! | `grading` | the results for Gradescope and for continuous integration | no |
//! | `trace` | a run as a file | no |
//! | `page` | a run or a series of runs as an HTML page | no |
//! | `show` | output for the terminal | yes |
//! | [`drivers`] | running replicas: as processes in real time, or Python and embedded ones in virtual time | yes |
//! | [`app`] | the command line and its commands | yes |

pub mod app;
pub mod config;
pub mod drivers;
pub mod fault;
mod grading;
mod input;
mod page;
pub mod protocol;
pub mod record;
mod show;
mod trace;
mod verdict;
pub mod world;
