//! Membership changes and leadership changes: the policies that a member adds on top of Raft.
//!
//! | module | contents |
//! | --- | --- |
//! | [`goal`] | goals such as replacing a member, and the next change that each one needs |
//! | `lost_leader` | distinguishes a crash of the leader from a reset of its connection |
//! | `handover` | moves the leadership to another member |
//! | `commit_latency` | measures commit latency, to choose the interval between entries and the lease duration |
//! | `configuring` | the leader's changes of members, addresses and lease |

mod commit_latency;
mod configuring;
pub(crate) mod goal;
mod handover;
mod lost_leader;

pub(super) use configuring::Configurator;
pub(super) use handover::{Succession, commit_wait, successors_despite_backlog};
pub(super) use lost_leader::LostLeader;
