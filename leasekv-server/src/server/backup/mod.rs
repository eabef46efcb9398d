//! The format of a backup: all keys as Redis requests, with a count and a checksum.
//!
//! Format 1 has only keys. Format 2 adds a label to the first request, and after the keys a `SCRIPT LOAD` for each loaded
//! script and a `CONFIG SET` for notifications. Format 3 adds libraries of functions and the lifetimes of hash fields. A
//! backup without both has format 2, which earlier releases can restore.
//!
//! | file | contents |
//! | --- | --- |
//! | [`requests`] | converts a snapshot of the keyspace to requests |
//! | `label` | says when and from where a backup was made |
//! | `seal` | adds the count and the checksum |
//! | [`reading`] | reads a backup, and verifies that it is whole |

pub(super) mod label;
pub mod reading;
pub mod requests;
pub(super) mod seal;
