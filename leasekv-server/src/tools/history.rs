//! Reads a member's history, which consists of its current and its retained older log segments and snapshots. The
//! history is used to list past writes, and to rebuild the keys as they were at a past *moment*: a request or a time.
//!
//! These tools only read files. They take no lock and contact no server, so the member may be running, stopped or lost.
//!
//! | file | contents |
//! | --- | --- |
//! | `requests` | finds where the requests of an entry begin |
//! | `moment` | reads the values of `--since` and `--until` |
//! | `timeline` | decides which stored entries are committed, and puts them in order |
//! | `coverage` | the ranges of moments whose keys can be rebuilt |
//! | `listing` | `--list-writes` |
//! | `rewinding` | resolves a moment to a log index, and rebuilds the keys as of that index |

mod coverage;
mod listing;
mod moment;
mod requests;
mod rewinding;
#[cfg(test)]
mod tests;
mod timeline;

use std::io::{self, Write};

use leasekv::text::printable;

pub(crate) use listing::{entries_to_skip, list_writes};
pub(crate) use requests::Position;
pub(super) use rewinding::{Rewound, rewind};

/// Prints a message to stderr.
pub(super) fn print_message(text: &str) {
    let lines: Vec<String> = text.lines().map(printable).collect();
    let _ = writeln!(io::stderr(), "leasekv-server: {}", lines.join("\n"));
}
