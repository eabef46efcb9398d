//! Reads a member's history: lists its writes, and rebuilds the keys of a past moment.
//!
//! Nothing is locked or changed, and no server is asked. So the member may be running, stopped or gone.
//!
//! | file | contents |
//! | --- | --- |
//! | `moment` | reads the values of `--since` and `--until` |
//! | `timeline` | decides which stored entries are committed, and puts them in order |
//! | `coverage` | the ranges of moments whose keys can be rebuilt |
//! | `listing` | `--list-writes` |
//! | `rewinding` | finds the entry that a moment means, and rebuilds the keys before it |

mod coverage;
mod listing;
mod moment;
mod rewinding;
#[cfg(test)]
mod tests;
mod timeline;

use std::io::{self, Write};

use leasekv::text::printable;

pub use listing::list_writes;
pub(super) use rewinding::{Rewound, rewind};

/// Prints a message to stderr.
pub(super) fn say(text: &str) {
    let lines: Vec<String> = text.lines().map(printable).collect();
    let _ = writeln!(io::stderr(), "leasekv-server: {}", lines.join("\n"));
}
