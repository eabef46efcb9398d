//! `leasekv-server member` and `--join`: lists, changes and compares the members of a cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | [`asking`] | sends a membership request, and retries it until the leader has carried it out |
//! | `enrolling` | `--members`: founds or joins a cluster, and becomes a voter |
//! | [`recovery`] | makes a new cluster from the directory of a stopped member |
//! | `original` | the copy of the directory that is kept when entries are skipped |
//! | [`verifying`] | `member verify`, which compares the members' keys |

pub mod asking;
pub(crate) mod enrolling;
mod original;
pub mod recovery;
pub mod verifying;
