//! The command line of `leasekv-server`. The program's `main` runs what it asks for.
//!
//! | file | contents |
//! | --- | --- |
//! | `texts` | the usage, the examples and the exit statuses in `--help` |
//! | [`arguments`] | the subcommands and their options |
//! | [`parsing`] | calls clap, and keeps passwords out of its errors |
//! | [`manuals`] | the man page and the shell completions |

pub(crate) mod arguments;
pub(crate) mod manuals;
pub(crate) mod parsing;
mod texts;
