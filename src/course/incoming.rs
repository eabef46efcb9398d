//! What a replica can receive in a datagram: a client's request, or a message from another replica.

use crate::id::Id;
use crate::kv::Request;
use crate::replica::PeerMessage;

/// The content of a datagram to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    Request {
        /// The replica to which the request is addressed.
        to: Id,
        request: Request,
    },
    /// A message from another replica.
    Peer {
        from: Id,
        /// The receiver, or [`Id::BROADCAST`] if the message is addressed to all replicas.
        to: Id,
        peer_message: PeerMessage,
    },
}
