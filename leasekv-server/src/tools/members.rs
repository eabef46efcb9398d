//! `leasekv-server member`: lists, changes and compares the members of a cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | [`changing`] | `member list`, `add`, `remove`, `replace` and `transfer` |
//! | [`recovery`] | makes a new cluster from the directory of a stopped member |
//! | `original` | the copy of the directory that is kept when entries are skipped |
//! | [`verifying`] | `member verify`, which compares the members' keys |

pub(crate) mod changing;
mod original;
pub(crate) mod recovery;
pub(crate) mod verifying;
