//! The wire protocol between cluster members.
//!
//! A connection begins with [`MAGIC`], which no Redis client sends, and the protocol version. The rest consists of
//! frames, each prefixed with the length of its data (four bytes, little-endian). Structs are encoded with postcard.
//!
//! 1. The connecting member sends a frame with a [`Hello`] and a [`Handshake`]. They identify the member, and describe
//!    its data directory, so that the peer can refuse a member that has lost data or belongs to another cluster.
//! 2. The peer replies with one frame, a [`Response`].
//! 3. Each further frame is a [`Frame`], with [checksums]. The two highest bits of the length select
//!    its kind. The peer sends only single bytes back, as acknowledgements (see [`liveness`](super::liveness)).
//!
//! A reader ignores bytes after the last field that it knows, so the protocol is extended by appending fields to a
//! frame. An optional field at the end is encoded by hand, because serde's `Option` would add a byte.
//!
//! These are the bytes of release 0.11.0, which `frames/tests.rs` has on record. The handshake names no release. Those
//! up to 0.6.0 are recognized by its lack of a checksum, and are refused.

use serde::{Deserialize, Serialize};

use super::checksums;
pub(crate) use super::checksums::FrameError;
use crate::member::peers::former::removal_response;
use crate::member::peers::handshake::{DiskState, Handshake, HandshakeResponse, StatusUpdate, TimeReport};
use crate::member::{Batch, forwarding};
use crate::redis::encoding::{self, DecodeError};
use crate::server::config::settings::read_address;
use leasekv::consensus::{Body, Message};
use leasekv::id::Id;

/// The first bytes of a connection from another member.
pub(crate) const MAGIC: [u8; 8] = *b"\0leasekv";
/// The protocol version. It is sent right after [`MAGIC`].
pub(crate) const VERSION: u32 = 1;
/// The number of bytes before a connection's first frame: [`MAGIC`] plus the protocol version.
pub(crate) const OPENING_BYTES: usize = MAGIC.len() + 4;
/// The maximum length of a frame in bytes.
pub(crate) const MAX_BYTES: usize = 64 << 20;
/// The maximum length of a handshake frame. The limit is low because the peer is not authenticated yet.
const MAX_HELLO_BYTES: usize = 4 << 10;

/// The first frame on a connection between members. It identifies the sender and the intended receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello<'a> {
    /// The ID of the sender's cluster.
    pub cluster: u128,
    /// The ID of the sender.
    pub from: Id,
    /// The ID of the member for which the connection is meant.
    pub to: Id,
    /// The cluster's password; empty if there is none.
    pub password: &'a str,
}

/// A flag in a frame's length field. If it is set, the frame holds a `StatusUpdate` instead of a consensus message.
const STATUS_FLAG: u32 = 1 << 31;
/// A flag in a frame's length field. If it is set, the frame holds a message about forwarded requests.
const FORWARDED_FLAG: u32 = 1 << 30;

/// The end of the first frame. Release 0.13.0 accepts the frame only if it finds this.
const HELLO_TRAILER: &[u8] = b"\0crc32c";
/// The end of a [`Response::Answer`]. Release 0.13.0 accepts the answer only if it finds this.
const ANSWER_TRAILER: &[u8] = b"\0crc32c\0pings";
/// The end of a [`Response::Dismissal`], which has no checksum.
const DISMISSAL_TRAILER: &[u8] = b"\0pings";
/// The byte that acknowledges the arrival of a ping or other bytes.
pub(crate) const ACK: u8 = 6;

/// A frame that another member sends after the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// A Raft message.
    Message(Message<Batch>),
    /// An update on the sender's status.
    StatusUpdate(StatusUpdate),
    /// Asks for an [`ACK`].
    Ping,
    /// The sender is alive, but a long command keeps it from reading its connections.
    Busy,
    /// A message that is not part of Raft, such as client requests that a follower passes on to the leader.
    Forwarded(forwarding::Message),
}

/// The frame that answers a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// The peer accepts or rejects the member's data directory, and reports its estimate of the cluster's clock.
    Answer(HandshakeResponse, TimeReport),
    /// The peer has left the member's cluster by `member recover`, so the member must exit.
    Dismissal,
    /// The peer refuses the connection for another reason, such as a wrong password. This is plain text on the wire;
    /// the other responses begin with a zero byte.
    Refusal(String),
}

/// The reason to refuse a member whose handshake or response has no checksum. Both members log it.
pub(crate) fn too_old(member: Id) -> String {
    format!(
        "member {member} runs release 0.6.0 or earlier, which is too old for a rolling upgrade. Upgrade all members to 0.11.0 \
         first, and then release by release, or stop all of them and then upgrade"
    )
}

/// Writes the beginning of a connection: [`MAGIC`], the version, and the first frame.
pub(crate) fn write_opening(hello: &Hello<'_>, handshake: &Handshake, to: &mut Vec<u8>) {
    let Handshake { version, history, state, log, address, lineage } = handshake;
    to.extend_from_slice(&MAGIC);
    to.extend_from_slice(&VERSION.to_le_bytes());
    write_unchecked(to, |to| {
        let start = to.len();
        encoding::append(&(hello, version, history, state, log, address.as_deref().unwrap_or_default(), lineage), to);
        checksums::append(start, to);
        to.extend_from_slice(HELLO_TRAILER);
    });
}

/// Decodes the first frame of a connection. There is no `Handshake` if the sender is [`too_old`].
///
/// # Errors
///
/// If the frame is invalid.
pub(crate) fn read_hello(frame: &[u8]) -> Result<(Hello<'_>, Option<Handshake>), FrameError> {
    let Some(data) = checksums::strip_with_trailer(frame, HELLO_TRAILER)? else {
        return Ok((take(frame)?.0, None));
    };
    let ((hello, version, history, state, log, address, lineage), _) = take(data)?;
    Ok((hello, Some(Handshake { version, history, state, log, address: read_address(address), lineage })))
}

pub(crate) fn write_response(response: &Response, to: &mut Vec<u8>) {
    write_unchecked(to, |to| match response {
        Response::Answer(answer, time) => {
            let start = to.len();
            encoding::append(&(0_u8, answer, time), to);
            checksums::append(start, to);
            to.extend_from_slice(ANSWER_TRAILER);
        }
        Response::Dismissal => to.extend(dismissal()),
        Response::Refusal(reason) => to.extend_from_slice(reason.as_bytes()),
    });
}

/// The data of a [`Response::Dismissal`].
fn dismissal() -> Vec<u8> {
    let mut data = vec![0];
    encoding::append(&removal_response(), &mut data);
    [&data, DISMISSAL_TRAILER].concat()
}

/// Decodes the response to a handshake. Returns `None` if the sender is [`too_old`].
///
/// # Errors
///
/// If the frame is invalid.
pub(crate) fn read_response(frame: &[u8]) -> Result<Option<Response>, FrameError> {
    if let Some(data) = checksums::strip_with_trailer(frame, ANSWER_TRAILER)? {
        let ((_, answer, time), _) = take::<(u8, _, _)>(data)?;
        return Ok(Some(Response::Answer(answer, time)));
    }
    Ok(match frame.first() {
        Some(1..) => Some(Response::Refusal(String::from_utf8_lossy(frame).into_owned())),
        _ => (frame == dismissal()).then_some(Response::Dismissal),
    })
}

/// Writes a [`Frame::Message`].
pub(crate) fn write_message(message: &Message<Batch>, to: &mut Vec<u8>) {
    write_checked(0, to, |to| {
        encoding::append(message, to);
        if let Body::Snapshot(part) = &message.body
            && let Some(configuration) = &part.configuration
        {
            encoding::append(configuration, to);
        }
    });
}

/// Writes a [`Frame::StatusUpdate`].
pub(crate) fn write_status(update: &StatusUpdate, to: &mut Vec<u8>) {
    write_checked(STATUS_FLAG, to, |to| {
        encoding::append(&(update.moment, update.state), to);
        // The further fields are optional, so each must be written whenever a later one is. Term 0 means that no failover
        // is requested.
        if update.disk != DiskState::Works || update.key_capacity.is_some() {
            encoding::append(&(update.failover_term.unwrap_or(0), update.disk), to);
        } else if let Some(term) = &update.failover_term {
            encoding::append(term, to);
        }
        update.key_capacity.iter().for_each(|capacity| encoding::append(capacity, to));
    });
}

/// Writes a [`Frame::Forwarded`].
pub(crate) fn write_forwarded(message: &forwarding::Message, to: &mut Vec<u8>) {
    write_checked(FORWARDED_FLAG, to, |to| {
        message.encode(to);
    });
}

pub(crate) fn write_ping(to: &mut Vec<u8>) {
    write_checked(STATUS_FLAG, to, |_| ());
}

pub(crate) fn write_busy(to: &mut Vec<u8>) {
    write_checked(0, to, |_| ());
}

/// Decodes the frame that begins at `at`, of any kind that may follow the handshake, and moves `at` to its end. Returns
/// `None` if the frame is not complete yet.
///
/// # Errors
///
/// If the frame is longer than [`MAX_BYTES`] or invalid.
pub(crate) fn next_frame(bytes: &[u8], at: &mut usize) -> Result<Option<Frame>, FrameError> {
    let flags = bytes.get(*at + 3).map_or(0, |byte| u32::from(*byte) << 24);
    let Some(frame) = next_checked(bytes, at)? else {
        return Ok(None);
    };
    Ok(Some(match flags & STATUS_FLAG != 0 {
        _ if flags & FORWARDED_FLAG != 0 => {
            Frame::Forwarded(forwarding::Message::decode(frame).map_err(|error| undecodable(frame, &error))?)
        }
        true if frame.is_empty() => Frame::Ping,
        false if frame.is_empty() => Frame::Busy,
        true => {
            let ((moment, state), rest) = take(frame)?;
            let (term, rest) = if rest.is_empty() { (0, rest) } else { take(rest)? };
            // Treat a missing or unknown disk state as `Works`, so that a later release can add states without breaking
            // the connection.
            let (disk, rest) = take(rest).unwrap_or((DiskState::Works, &[]));
            let (failover_term, key_capacity) = ((term > 0).then_some(term), take(rest).ok().map(|(it, _)| it));
            Frame::StatusUpdate(StatusUpdate { moment, state, failover_term, disk, key_capacity })
        }
        false => {
            let (mut message, rest): (Message<Batch>, _) = take(frame)?;
            if let Body::Snapshot(part) = &mut message.body
                && !rest.is_empty()
            {
                part.configuration = Some(take(rest)?.0);
            }
            Frame::Message(message)
        }
    }))
}

/// Appends a frame of the handshake: the length field, followed by the data that `body` writes.
fn write_unchecked(to: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = to.len();
    to.extend_from_slice(&[0; 4]);
    body(to);
    let length = length_field(to.len() - start - 4, 0);
    to[start..start + 4].copy_from_slice(&length);
}

/// Appends a frame with checksums, whose data `body` writes.
fn write_checked(flag: u32, to: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let (start, data) = (to.len(), to.len() + 4 + checksums::BYTES);
    to.resize(data, 0);
    body(to);
    let length = length_field(to.len() - data, flag);
    to[start..start + 4].copy_from_slice(&length);
    to[start + 4..data].copy_from_slice(&checksums::of(&length));
    checksums::append(data, to);
}

fn length_field(length: usize, flag: u32) -> [u8; 4] {
    (u32::try_from(length).expect("a frame is smaller than 4 GiB") | flag).to_le_bytes()
}

/// Reads the version at the beginning of a connection. Returns `None` if it has not arrived yet.
///
/// # Errors
///
/// If the connection does not begin with [`MAGIC`].
pub(crate) fn version(bytes: &[u8]) -> Result<Option<u32>, String> {
    let length = bytes.len().min(MAGIC.len());
    if bytes[..length] != MAGIC[..length] {
        return Err("its first bytes are not those of the protocol between members".to_owned());
    }
    let version = bytes.get(MAGIC.len()..OPENING_BYTES);
    Ok(version.map(|bytes| u32::from_le_bytes(bytes.try_into().expect("the slice has four bytes"))))
}

/// Returns the data of the handshake's frame that begins at `at`, and moves `at` to its end. Returns `None` if the frame
/// is not complete yet.
///
/// # Errors
///
/// If the frame is too long.
pub(crate) fn next<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Option<&'a [u8]>, String> {
    let Some((length, rest)) = bytes[*at..].split_first_chunk() else {
        return Ok(None);
    };
    let length = read_length(*length, MAX_HELLO_BYTES)?;
    let frame = rest.get(..length);
    if frame.is_some() {
        *at += 4 + length;
    }
    Ok(frame)
}

/// Like [`next`], for a frame with checksums.
fn next_checked<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Option<&'a [u8]>, FrameError> {
    let Some((head, rest)) = bytes[*at..].split_at_checked(4 + checksums::BYTES) else {
        return Ok(None);
    };
    let length = read_length(checksums::strip(head)?.try_into().expect("four bytes are left"), MAX_BYTES)?;
    let Some(frame) = rest.get(..length + checksums::BYTES) else {
        return Ok(None);
    };
    *at += head.len() + frame.len();
    // A deliberate bug, which tests switch on to show that they would detect corrupted frames.
    if forwarding::makes(forwarding::Mistake::IgnoresChecksums) {
        return Ok(Some(&frame[..length]));
    }
    checksums::strip(frame).map(Some)
}

/// Decodes a frame's length field, without the flags in its two highest bits.
fn read_length(field: [u8; 4], max: usize) -> Result<usize, FrameError> {
    match (u32::from_le_bytes(field) & !(STATUS_FLAG | FORWARDED_FLAG)) as usize {
        length if length > max => {
            Err(FrameError::Invalid(format!("a frame has {length} bytes, but at most {max} are allowed")))
        }
        length => Ok(length),
    }
}

/// Decodes a value from the beginning of `bytes`. Returns the value and the remaining bytes.
fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), FrameError> {
    postcard::take_from_bytes(bytes).map_err(|error| undecodable(bytes, &error))
}

fn undecodable(bytes: &[u8], error: &DecodeError) -> FrameError {
    FrameError::Invalid(format!("{} bytes that cannot be decoded: {error}", bytes.len()))
}

#[cfg(test)]
mod tests;
