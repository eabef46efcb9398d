//! The format of a backup: all keys as Redis requests, with a count and a checksum.
//!
//! | file | contents |
//! | --- | --- |
//! | [`requests`] | converts a snapshot of the keyspace to requests |
//! | `seal` | adds the count and the checksum |
//! | [`reading`] | reads a backup, and verifies that it is whole |

pub mod reading;
pub mod requests;
pub(super) mod seal;
