//! The format of a backup: all keys as Redis requests, with a count and a checksum.
//!
//! Format 1 has only keys. Format 2 adds a *label* to the first request, which says when and from where the backup was
//! made. After the keys, it also has a `SCRIPT LOAD` for each loaded script, and a `CONFIG SET` for keyspace
//! notifications. Format 3 adds function libraries and the TTLs of hash fields. A backup without libraries and field
//! TTLs is written in format 2, so that earlier releases can restore it.
//!
//! | file | contents |
//! | --- | --- |
//! | [`requests`] | a backup under way, and the limit for their number |
//! | `label` | says when and from where a backup was made |
//! | `seal` | adds the count and the checksum |
//! | `reading` | reads a backup, and verifies that it is complete and unmodified |

pub(crate) mod label;
pub(crate) mod reading;
pub mod requests;
pub(crate) mod seal;
