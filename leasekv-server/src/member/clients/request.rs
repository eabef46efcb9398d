//! A client's request, and the connection that it came from.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::sync::Arc;

use crate::redis::keyspace::GiveUp;
use crate::redis::packed::{packed_capacity, unpack_own};
use crate::redis::rights::Requester;
use crate::redis::{Class, Group, Keyspace, Kind, Protocol, Reply, Spec, pack};
use leasekv::consensus::Time;

/// The ID of a client connection. IDs are never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A placeholder connection for a request that the server itself makes, and that is forwarded to the leader. The reply
/// is dropped. An example is the request that removes the watches of a client.
///
/// The server uses this ID if it acts for a client of the standalone port, the port that never redirects. That client's
/// requests are forwarded, so the server's request takes the same path.
pub const NOBODY: ConnectionId = ConnectionId(u64::MAX);
/// Like [`NOBODY`], but the request is not forwarded, so only the leader runs it. The server uses this ID if it acts
/// for a client whose own requests are not forwarded, such as a client of the `--listen` port.
pub(crate) const NOBODY_DIRECT: ConnectionId = ConnectionId(0);

/// The port at which a client has connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Port {
    /// The `--listen` port. A follower redirects its clients to the leader.
    #[default]
    Listen,
    /// The *standalone port*, at which the cluster looks like a single Redis server. Its clients never see a redirect,
    /// because the member forwards their requests.
    Standalone,
}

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

/// Which `MONITOR` clients may see a client's requests. The requests of an *operator*, a client that may administer the
/// cluster, are shown only to other operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Viewers {
    All,
    Operators,
}

/// What must be recorded about a request for `CLIENT TRACKING` and `MONITOR`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interest {
    /// Whether the request's client has `CLIENT TRACKING` on.
    pub(crate) has_tracking_on: bool,
    /// Whether the client may cache the reply, so that the keys which the request reads must be tracked.
    pub(crate) tracks_reads: bool,
    /// The `MONITOR` clients that must see the commands which the request's scripts call.
    pub(crate) shows_calls: Option<Viewers>,
}

impl Interest {
    /// Whether client tracking or `MONITOR` must observe the request. `tracks_reads` needs no test, because it is set
    /// only for a client that has tracking on.
    #[inline]
    pub(crate) fn is_observed(self) -> bool {
        self.has_tracking_on || self.shows_calls.is_some()
    }

    /// Whether the commands that the request's scripts call must be recorded.
    pub(crate) fn needs_calls(self) -> bool {
        self.tracks_reads || self.shows_calls.is_some()
    }
}

/// A [`Request`] that the driver has submitted to the member, with the further details that the member keeps about it.
#[derive(Clone, Debug)]
pub(crate) struct Submitted {
    pub connection: ConnectionId,
    pub protocol: Protocol,
    pub is_readonly: bool,
    pub spec: &'static Spec,
    pub class: Class,
    /// Under which its duration is [remembered](super::costs), if it is.
    pub cost_kind: Option<u64>,
    pub arrived_at: Time,
    pub interest: Interest,
    /// The client's identity, for checking the permissions of the commands that a script calls. `None` unless this is a
    /// client's request with a script.
    pub requester: Option<Arc<Requester>>,
    /// Whether this is a blocking pop for which there is no element, and which therefore runs as a read. It only checks
    /// its arguments and the types of its keys, and then joins the queue of blocked requests. Besides commands such as
    /// `BLPOP`, an `XREADGROUP` that waits for new entries counts as a pop.
    pub only_checks: bool,
    /// Whether this is a pop whose elements are [returned](super::returns) if its client has gone.
    pub is_returnable: bool,
    /// `false` if `CLIENT REPLY` suppresses the reply.
    pub wants_reply: bool,
}

impl Submitted {
    pub(crate) fn new(request: Request, args: &[&[u8]]) -> Submitted {
        let Request { connection, protocol, is_readonly, spec, arrived_at } = request;
        Submitted {
            connection,
            protocol,
            is_readonly,
            spec,
            class: spec.class(args),
            cost_kind: None,
            arrived_at,
            interest: Interest::default(),
            requester: None,
            only_checks: false,
            is_returnable: false,
            wants_reply: true,
        }
    }

    /// Runs this read, with the permissions of its client.
    #[inline]
    pub(crate) fn read(&self, args: &[&[u8]], keyspace: &Keyspace, now_ms: u64, reply: &mut Reply<'_>) {
        match self.only_checks {
            true => keyspace.check_pop(self.spec, args, reply),
            false => keyspace.read_as(self.requester.as_deref(), self.spec, args, now_ms, reply),
        }
    }

    /// Like [`read`](Self::read), unless the request turns out to need a log entry.
    #[inline]
    pub(super) fn attempt(
        &self,
        args: &[&[u8]],
        keyspace: &Keyspace,
        now_ms: u64,
        reply: &mut Reply<'_>,
    ) -> Result<(), GiveUp> {
        if self.only_checks || self.class == Class::Read {
            self.read(args, keyspace, now_ms, reply);
            return Ok(());
        }
        keyspace.attempt(self.requester.as_deref(), self.spec, args, now_ms, reply)
    }

    /// Whether this is an `XREADGROUP` that finds no data, and so [runs as a read](Self::only_checks) before it blocks.
    ///
    /// In Redis, the command creates its consumer even if it finds no data. A read cannot do that, so the server first
    /// submits a separate write that only creates the consumer. This read must wait for that write's log entry, so that
    /// the consumer exists when the client gets a reply.
    pub(crate) fn follows_consumer_creation(&self) -> bool {
        self.only_checks && self.spec.properties.group == Group::Stream
    }

    pub(crate) fn is_write(&self) -> bool {
        self.spec.kind == Kind::Write && !self.only_checks
    }

    /// Whether only the leader can run the request. Besides writes, that holds for `SCRIPT`.
    pub(crate) fn needs_leader(&self) -> bool {
        !self.class.is_read() && !self.only_checks
    }

    /// If this is a blocking `XREAD`, replaces each `$` in its `packed` arguments by the stream's last ID, and updates
    /// `total_bytes`, in which they count.
    pub(crate) fn resolve_stream_start(&self, packed: &mut Vec<u8>, total_bytes: &mut usize, keyspace: &Keyspace) {
        let wait = keyspace.blocking_request(self.spec, &unpack_own(packed));
        if let Some(wait) = wait {
            *total_bytes = *total_bytes - packed.len() + wait.request.len();
            *packed = wait.request;
        }
    }

    /// Whether a client has sent the request, rather than the server itself.
    pub(crate) fn has_client(&self) -> bool {
        !matches!(self.connection, NOBODY_DIRECT | NOBODY)
    }
}

/// A request, and its arguments encoded into one buffer.
pub(crate) type Packed = (Submitted, Vec<u8>);

pub(super) fn packed(request: Submitted, args: &[&[u8]]) -> Packed {
    let mut bytes = Vec::with_capacity(packed_capacity(args));
    pack(args, &mut bytes);
    (request, bytes)
}

#[cfg(test)]
impl Submitted {
    /// A request in RESP2 that has arrived at time 0.
    pub(crate) fn of(connection: u64, args: &[&[u8]]) -> Submitted {
        let spec = crate::redis::look_up(crate::redis::database::split_prefix(args).1).expect("a command");
        let (connection, protocol) = (ConnectionId(connection), Protocol::Resp2);
        let request = Request { connection, protocol, is_readonly: false, spec, arrived_at: Time::ZERO };
        Submitted::new(request, args)
    }
}
