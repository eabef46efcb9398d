//! A request as the driver passes it to a member.

use super::replies::ConnectionId;
use super::requests;
use super::tracking::Interest;
use crate::redis::{Protocol, Spec};
use leasekv::consensus::Time;

/// A client's request without its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub connection: ConnectionId,
    /// The protocol version for the reply.
    pub protocol: Protocol,
    /// Whether the client has sent `READONLY`, and so accepts stale reads from a follower.
    pub is_readonly: bool,
    /// The requested command, which is always one that reads or writes keys.
    pub spec: &'static Spec,
    /// When the request arrived. This must never be earlier than the true arrival, or a lease that had already expired
    /// could look valid for this request.
    pub arrived_at: Time,
}

impl Request {
    pub(super) fn with(self, interest: Interest) -> requests::Request {
        let Request { connection, protocol, is_readonly, spec, arrived_at } = self;
        requests::Request { connection, protocol, is_readonly, spec, arrived_at, interest }
    }
}
