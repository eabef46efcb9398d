//! What each command does to a database. The table of commands names these functions.
//!
//! | module | contents |
//! | --- | --- |
//! | `expiry`, `names`, `scans`, `copying`, `objects` | the commands for keys of any type |
//! | `strings`, `lists`, `hashes`, `sets`, `sorted_sets`, `ranges`, `streams` | the commands for one type |
//! | `field_ttls` | the commands for the TTLs of hash fields |
//! | `bitmaps`, `hyperloglogs`, `increx` | the commands for strings that hold bitmaps, sketches or bounded counters |
//! | `comparing` | conditions on a string, such as `IFEQ` |
//! | `tables`, `combining`, `sorting`, `arguments` | commands and arguments that several types share |
//! | `selecting` | how many elements a command returns |

pub(super) mod arguments;
pub(crate) mod bitmaps;
pub(crate) mod combining;
pub(crate) mod comparing;
pub(super) mod copying;
pub(crate) mod expiry;
pub(crate) mod field_ttls;
pub(crate) mod hashes;
pub(crate) mod hyperloglogs;
pub(crate) mod increx;
pub(crate) mod lists;
pub(crate) mod names;
pub(crate) mod objects;
pub(crate) mod ranges;
pub(crate) mod scans;
pub(super) mod selecting;
pub(crate) mod sets;
pub(crate) mod sorted_sets;
pub(crate) mod sorting;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod tables;

/// The direction in which a command goes through a sorted set or a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}
