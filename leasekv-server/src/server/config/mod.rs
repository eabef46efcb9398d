//! What the server is told by its command line and its config file.
//!
//! | file | contents |
//! | --- | --- |
//! | [`options`] | the options, and the format of the config file |
//! | [`command_line`] | the command line, `--help` and `--version` |
//! | [`manuals`] | the man page and the shell completions |
//! | `released` | functions of earlier releases that the program no longer calls |
//! | [`settings`] | the checked values of the options |
//! | [`safeguards`] | the same for the history and for flushes |

pub mod command_line;
pub mod manuals;
pub mod options;
pub(crate) mod password;
mod released;
pub mod safeguards;
pub mod settings;
