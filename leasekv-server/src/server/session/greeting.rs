//! Determines from the first bytes of a connection whether it comes from a client or from another member. Both use the
//! same port, but a member starts with [`frames::MAGIC`].
//!
//! A member's handshake is accepted only if all of these checks pass:
//!
//! 1. It arrives at `--listen`, uses the same protocol version, and comes from a release after 0.6.0.
//! 2. The sender has the members' password, and a certificate if TLS is enabled.
//! 3. It names this cluster and this member as its destination, and the sender may be a member of the cluster.
//! 4. No other running process is connected under the same member ID. Otherwise two processes could vote as one member.
//! 5. The sender's data directory passes the checks in `member::peers`. For example, it must not be an outdated copy.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - The *hello* is the first frame from a member, with the sender's ID, cluster ID and password. The same frame also
//!   holds a `Handshake`, which describes the sender's data directory.
//! - A *stranger* is a member of another cluster that has the same member IDs.
//! - `member recover` is the disaster recovery tool that turns one member into a new cluster. The other members of the
//!   old cluster are *former members*.

use std::net::SocketAddr;

use log::{info, warn};

use super::client::Client;
use super::connections::{Connection, Remote};
use super::shared::Shared;
use super::slots;
use crate::member::ConnectionId;
use crate::member::peers;
use crate::member::peers::handshake::{Handshake, Refusal};
use crate::server::process::frames::{self, FrameError, Hello, Response};
use crate::server::process::system;
use leasekv::consensus::Time;
use leasekv::id::Id;

/// The error that a new client gets when the connection limit is reached. The text is the same as in Redis.
pub(crate) const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// Counts and logs a connection that is rejected with [`TOO_MANY`]. Client libraries compare the whole error text, so
/// the value of the limit appears only in the log.
pub(crate) fn note_rejected(from: SocketAddr, shared: &mut Shared) {
    shared.metrics.rejected_connections += 1;
    let reason = format!("the server has reached its limit of {} clients (--max-clients)", shared.settings.max_clients);
    shared.connections.closings.log(from, &reason);
}

/// Counts and logs an unreadable frame, if `problem` says that its checksum is wrong.
pub(crate) fn note_if_damaged(problem: &FrameError, connection: &Connection, shared: &mut Shared) {
    if *problem == FrameError::Damaged {
        shared.metrics.damaged_frames += 1;
        shared.connections.closings.log(connection.from, &String::from(problem.clone()));
    }
}

/// Determines whether a connection comes from a client or from another member, and sets `connection.remote`. For a
/// member, also verifies and answers the handshake.
///
/// Returns the number of bytes consumed. That is 0 if more bytes are needed, and also for an accepted client, whose
/// bytes are already requests.
///
/// # Errors
///
/// If the bytes begin like a member's handshake, but the rest is invalid.
pub(crate) fn identify(
    connection: &mut Connection,
    bytes: &[u8],
    shared: &mut Shared,
    now: Time,
) -> Result<usize, String> {
    let Some(first) = bytes.first() else {
        return Ok(0);
    };
    if *first != frames::MAGIC[0] {
        let has_client_slot = slots::count_as_client(connection.id, shared);
        if !has_client_slot && connection.is_standalone {
            connection.output.buffer_mut().extend_from_slice(TOO_MANY);
            connection.is_closing = true;
            note_rejected(connection.from, shared);
            return Ok(bytes.len());
        }
        let mut client = Client::new(shared.settings.client_passwords(connection.is_standalone).is_empty(), now);
        (client.is_standalone, client.has_client_slot) = (connection.is_standalone, has_client_slot);
        client.local_address = connection.stream.socket().local_addr().ok().map(system::unmapped);
        if client.is_standalone {
            shared.node.member.open_standalone(ConnectionId(connection.id));
        }
        connection.remote = Remote::Client(Box::new(client));
        return Ok(0);
    }
    let Some(version) = frames::version(bytes)? else {
        return Ok(0);
    };
    let mut at = frames::OPENING_BYTES;
    let checked = match version {
        _ if connection.is_standalone => {
            Err("this is the --listen-standalone port, but members must use the --listen port".to_owned())
        }
        frames::VERSION => {
            let Some(frame) = frames::next(bytes, &mut at)? else {
                return Ok(0);
            };
            let (hello, handshake) =
                frames::read_hello(frame).inspect_err(|problem| note_if_damaged(problem, connection, shared))?;
            let from = hello.from;
            let checked = match handshake {
                // A corrupted length has cut the frame short, for no release sends more before it has a response.
                None if at < bytes.len() => {
                    note_if_damaged(&FrameError::Damaged, connection, shared);
                    return Err(FrameError::Damaged.into());
                }
                None => Err(frames::too_old(from)),
                Some(sent) => authenticate(&hello, connection.stream.is_certified(), shared).map(|()| sent),
            };
            if checked.as_ref().is_ok_and(|sent| is_former_member(&hello, sent, shared)) {
                dismiss(connection, from);
                return Ok(bytes.len());
            }
            checked.and_then(|sent| {
                check_identity(&hello, shared)?;
                match shared.node.peers.may_be_member(from, &sent) {
                    true => Ok((from, sent)),
                    false => Err(format!("there is no other member {from}")),
                }
            })
        }
        _ => Err(format!(
            "it uses version {version} of the members' protocol, but the refusing server uses {}",
            frames::VERSION
        )),
    };
    let refusal = match checked {
        // Either a copy of a running member's directory was started, or the member's machine has just restarted. Close
        // the connection without a response, so that the sender soon tries again. If the machine has restarted, its old
        // connection will have gone silent by then, and the new one is accepted.
        Ok((from, handshake))
            if shared.node.peers.would_displace(from, &handshake) && is_running(from, shared, now) =>
        {
            format!("another process is still connected as member {from}")
        }
        Ok((from, handshake)) => {
            let peers = &mut shared.node.peers;
            let is_stale_handshake = peers.is_stale_handshake(from, &handshake);
            let answer = peers.receive_handshake(from, &handshake);
            let refusal = answer.refusal;
            let response = Response::Answer(answer, shared.node.member.time_report(now));
            frames::write_response(&response, connection.output.buffer_mut());
            if refusal == Some(Refusal::Stranger) {
                peers.note_stranger_call(now, from, &handshake);
            }
            match refusal {
                None => {
                    info!("member {from} has connected from {}", connection.from);
                    connection.remote = Remote::Member(from);
                    shared.connections.slots.release(connection.id);
                    return Ok(at);
                }
                Some(_) if is_stale_handshake => format!(
                    "the handshake of member {from} is outdated. It was probably delayed in the network, unless \
                     that member's log reports a problem with its directory"
                ),
                Some(refusal) => peers::refusal_message(from, refusal),
            }
        }
        Err(refusal) => {
            frames::write_response(&Response::Refusal(refusal.clone()), connection.output.buffer_mut());
            refusal
        }
    };
    warn!("refusing a member from {}: {refusal}", connection.from);
    connection.is_closing = true;
    Ok(bytes.len())
}

/// Sends the response that makes a former member shut down.
fn dismiss(connection: &mut Connection, from: Id) {
    warn!(
        "shutting down member {from} at {}: it belongs to the cluster from before `member recover`. If the \
         recovery was a mistake, stop this member, and start the former members again",
        connection.from
    );
    frames::write_response(&Response::Dismissal, connection.output.buffer_mut());
    connection.is_closing = true;
}

/// Whether `member` has an open connection to this server, and has recently sent something on it.
fn is_running(member: Id, shared: &Shared, now: Time) -> bool {
    let mut connections = shared.connections.iter();
    connections.any(|it| {
        matches!(it.remote, Remote::Member(id) if id == member) && !it.is_half_closed && it.liveness.is_lively(now)
    })
}

/// Whether the sender was in the same cluster as this member before `member recover` created a new cluster here.
fn is_former_member(hello: &Hello<'_>, handshake: &Handshake, shared: &Shared) -> bool {
    let (identity, peers) = (&shared.node.identity, &shared.node.peers);
    hello.cluster != identity.cluster
        && hello.to == identity.id
        && peers.is_former_member(hello.from, hello.cluster, handshake)
}

/// Checks the password and the certificate of another member. The error is the reason to refuse it.
fn authenticate(hello: &Hello<'_>, is_certified: bool, shared: &Shared) -> Result<(), String> {
    let password = shared.settings.password.as_ref();
    if shared.settings.tls.is_some() && !is_certified {
        return Err("it has sent no certificate".to_owned());
    }
    if password.is_some_and(|password| !password.matches(hello.password.as_bytes())) {
        shared.statistics().audit().failed_logins += 1;
        return Err("its password is wrong".to_owned());
    }
    Ok(())
}

/// Checks that the handshake is addressed to this member and this cluster. The error is the reason to refuse it.
fn check_identity(hello: &Hello<'_>, shared: &Shared) -> Result<(), String> {
    let (own, cluster) = (shared.node.identity.id, shared.node.identity.cluster);
    if hello.cluster != cluster {
        let other = hello.cluster;
        return Err(format!("it has cluster ID {other:032x}, but the refusing server has {cluster:032x}"));
    }
    if hello.to != own {
        return Err(format!("its connection is meant for member {}, but reached member {own}", hello.to));
    }
    Ok(())
}
