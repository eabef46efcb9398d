//! `leasekv-server member` and `--join`: lists and changes the members of a cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | [`asking`] | the operator's side and that of a new member: repeats a request until the leader has carried it out |
//! | [`answering`] | the server's side of these requests |
//! | [`recovery`] | makes a new cluster from the directory of a stopped member |

pub mod answering;
pub mod asking;
pub mod recovery;

/// The name of the internal command.
const COMMAND: &str = "LEASEKV.MEMBER";
/// The beginning of the error for a request that must be repeated.
const TRY_AGAIN: &str = "TRYAGAIN ";
