//! The replicated state of a keyspace, and its snapshots.
//!
//! | module | contents |
//! | --- | --- |
//! | [`clock`] | the log's time, and the version of the log format |
//! | `databases` | the contents of each database |
//! | `items` | the keys of one database |
//! | `item` | a key with its value, in little memory |
//! | `journal` | records changes, so that a trial can undo them |
//! | `watched` | the keys that clients watch |
//! | `tokens` | the tokens of `ONCE`, with the replies |
//! | `known_scripts` | the scripts that all members know |
//! | `libraries` | the libraries of functions |
//! | [`events`] | keyspace notifications |
//! | `frozen` | immutable copies for snapshots, and their encoding |

pub mod clock;
pub(super) mod databases;
pub mod events;
pub(crate) mod frozen;
pub(super) mod item;
pub(super) mod items;
mod journal;
pub(super) mod known_scripts;
pub(super) mod libraries;
pub(super) mod tokens;
pub(super) mod watched;

use databases::Databases;
use known_scripts::KnownScripts;
use libraries::Libraries;
use tokens::Tokens;

use super::outcome::Part;

/// What all members have equal after the same log entry, and what a snapshot holds.
#[derive(Debug)]
pub(super) struct Replicated {
    /// The keys and their watches, with the clock and the setting for notifications.
    pub(super) databases: Databases,
    /// The idempotency tokens of writes sent with the at-most-once command `ONCE`, for all databases.
    pub(super) tokens: Tokens,
    pub(super) scripts: KnownScripts,
    pub(super) libraries: Libraries,
    /// The parts of an unfinished outcome. They have no effect until the last part arrives.
    pub(super) parts: Vec<Part>,
}

impl Replicated {
    pub(super) fn new(seed: u64) -> Replicated {
        Replicated {
            databases: Databases::new(seed),
            tokens: Tokens::new(seed),
            scripts: KnownScripts::default(),
            libraries: Libraries::default(),
            parts: Vec::new(),
        }
    }
}
