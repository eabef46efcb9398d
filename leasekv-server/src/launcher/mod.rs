//! `./run cluster`: starts several servers on this machine and shows their status. Any Redis client can connect to
//! them.
//!
//! The launcher runs the servers as separate processes, and reads their status with the command `INFO`.
//!
//! | file | contents |
//! | --- | --- |
//! | [`plan`] | the options: number of servers, addresses, directory |
//! | [`processes`] | starts and stops the server processes |
//! | [`server_info`] | reads the status of a server |
//! | `show` | shows a status line for each server |

pub(crate) mod plan;
pub(crate) mod processes;
pub(crate) mod server_info;
mod show;

pub(crate) use show::run;
