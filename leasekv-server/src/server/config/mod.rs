//! What the server is told by its command line and its config file.
//!
//! | file | contents |
//! | --- | --- |
//! | [`fatal`] | the error with which a server ends |
//! | [`options`] | the options, and the format of the config file |
//! | [`command_line`] | the command line, `--help` and `--version` |
//! | [`manuals`] | the man page and the shell completions |
//! | `released` | functions of earlier releases that the program no longer calls |
//! | `values` | parses addresses, sizes and times |
//! | `files` | copies of files in memory, for reloads |
//! | `password` | passwords and their files |
//! | [`settings`] | the checked values of the options |
//! | `addresses` | reads where a server listens, and how it finds its cluster |
//! | `security` | reads the passwords and the files for TLS |
//! | `limits` | reads the limits |
//! | `reading` | makes the settings from these three parts |
//! | [`safeguards`] | the settings for the history, for flushes, for reads and for reloads |
//! | [`users`] | reads the file with named users |

mod addresses;
pub mod command_line;
pub mod fatal;
pub(crate) mod files;
mod limits;
pub mod manuals;
pub mod options;
pub(crate) mod password;
mod reading;
mod released;
pub mod safeguards;
mod security;
pub mod settings;
pub mod users;
pub(crate) mod values;
