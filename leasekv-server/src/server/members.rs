//! `leasekv-server member` and `--join`: lists, changes and compares the members of a cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | [`asking`] | the client side, for operators and new members: retries a request until it is carried out |
//! | [`answering`] | the server's side of these requests |
//! | [`recovery`] | makes a new cluster from the directory of a stopped member |
//! | `original` | the copy of the directory that is kept when entries are skipped |
//! | [`verifying`] | the client side of `member verify`, which compares the members' keys |
//! | [`checkpoints`], `digest` | the server's side: keeps the keys of one moment, and digests them |

pub mod answering;
pub mod asking;
pub mod checkpoints;
mod digest;
mod original;
pub mod recovery;
pub mod verifying;

/// The internal Redis command that asks a server to list or change the cluster's members.
const COMMAND: &str = "LEASEKV.MEMBER";
/// An error reply with this prefix tells the client to retry its membership request.
const TRY_AGAIN: &str = "TRYAGAIN ";
