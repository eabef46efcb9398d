//! Tracks information about a member's peers that Raft itself does not keep.
//!
//! Each member opens a connection to every peer. It sends a [handshake](handshake::Handshake), and later [status
//! updates](handshake::StatusUpdate). Both travel on that connection, so they arrive in order. The peer sends back only
//! an [answer](handshake::HandshakeResponse), which accepts or rejects the handshake.
//!
//! This module must not use a socket, a clock or a disk. The caller transmits the messages, reports the end of a peer's
//! last accepted connection with [`Peers::note_disconnected`], and stores the values that
//! [`Peers::take_metadata_to_save`] returns.
//!
//! Raft assumes that a member never loses its disk, and that all peers belong to the same cluster. If either is false,
//! two groups of servers may serve different data: a split brain. Four rules guard against that:
//!
//! - A member with an empty log does not bootstrap a cluster while a peer may have data ([`Peers::may_bootstrap`]).
//! - A member rejects peers that have lost data, and *strangers*, which are members of another cluster with the same
//!   member IDs ([`Peers::receive_handshake`]).
//! - A member takes part in Raft only while no peer rejects it. At startup, it waits for the reachable peers to accept
//!   it ([`Peers::takes_part`]).
//! - If an incoming handshake shows that a second cluster is serving, one of the two clusters stops serving: see
//!   `guards`, `split_brain` and `former`.
//!
//! | module | contents |
//! | --- | --- |
//! | `metadata` | the keys and the encoding of what is stored |
//! | `save_schedule` | decides when the metadata is saved |
//! | [`history`] | detects that a directory was replaced by an older copy |
//! | [`lineage`] | distinguishes the members of this cluster from strangers |
//! | [`handshake`] | the messages between members |
//! | `former` | the clusters that this member has left by `member recover` |
//! | `problem` | the messages that explain why a member may not take part |
//! | `split_brain` | decides when a member stops serving |
//! | `peer` | what is known about one peer |
//! | `state` | [`Peers`] itself, and its initialization. The modules below add its methods |
//! | `saving` | what the caller must save |
//! | `links` | which peers are reachable |
//! | `versions` | the log format that all members can read |
//! | `bootstrap` | whether a new cluster may be bootstrapped |
//! | `admission` | whether this member accepts a peer |
//! | `answers` | whether the peers accept this member |
//! | `guards` | whether this member may take part and serve, or risks a split brain |
//! | `status` | status updates, and the other reports between members |

mod admission;
mod answers;
mod bootstrap;
pub(crate) mod former;
mod guards;
pub(crate) mod handshake;
pub(crate) mod history;
pub(crate) mod lineage;
mod links;
mod metadata;
mod peer;
mod problem;
mod save_schedule;
mod saving;
pub(crate) mod split_brain;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod versions;

pub(crate) use metadata::{INITIAL_MEMBERS, Metadata};
pub(crate) use peer::LinkState;
pub(crate) use problem::{Problem, REJOIN, refusal_message};
pub(crate) use state::Peers;
