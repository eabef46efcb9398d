//! The server's configuration, from its command line and its config file.
//!
//! | file | contents |
//! | --- | --- |
//! | [`fatal`] | the error that makes a server exit |
//! | [`options`] | the options, on the command line and in the config file |
//! | `values` | parses addresses, sizes and times |
//! | `files` | in-memory copies of files, for reloads |
//! | `password` | passwords and their files |
//! | [`settings`] | the validated values of the options |
//! | `addresses` | reads the listening addresses and the addresses of the other members |
//! | `security` | reads the passwords and the files for TLS |
//! | `limits` | reads the limits |
//! | `mounts` | refuses a data directory whose volume is not mounted |
//! | `reading` | builds the settings, using `addresses`, `security` and `limits` |
//! | [`safeguards`] | the settings for point-in-time recovery, `--refuse-flush`, quorum reads and reloads |
//! | [`users`] | reads the file with named users |

mod addresses;
pub mod fatal;
pub(crate) mod files;
mod limits;
mod mounts;
pub mod options;
pub(crate) mod password;
mod reading;
pub mod safeguards;
mod security;
pub mod settings;
pub mod users;
pub(crate) mod values;
