//! The wire protocol between cluster members.
//!
//! A connection begins with [`MAGIC`], which no Redis client sends, and the protocol version. The rest consists of
//! frames, each prefixed with the length of its data (four bytes, little-endian). Structs are encoded with postcard.
//!
//! 1. The connecting member sends a frame with a [`Hello`] and a [`Handshake`]. They identify the member, and describe
//!    its data directory, so that the peer can refuse a member that has lost data or belongs to another cluster.
//! 2. The peer replies with one frame: a zero byte and a [`HandshakeResponse`], or a plain-text reason for refusing.
//! 3. Each further frame holds a consensus message or, if the highest bit of the length is set, a [`StatusUpdate`]. A
//!    status update reports facts that Raft does not track, such as whether the sender is low on disk space.
//!
//! If the second highest bit of the length is set, the frame holds a [`forwarding`] message. These messages carry the
//! client requests that a follower passes on to the leader, and related traffic. They are sent only once the cluster
//! uses version 5 or later of the log format. If both members run a release after 0.6.0, all frames after the handshake
//! also have checksums (see `checksums.rs`).
//!
//! If the handshake response ends with `PING_OFFER`, the connecting member may also send two frames without data,
//! [`Frame::Ping`] and [`Frame::Busy`]. After the first ping, the peer sends single bytes back as acknowledgements (see
//! [`liveness`](super::liveness)).
//!
//! The protocol is extended by appending fields to a frame. Older releases ignore trailing bytes, and newer ones treat
//! those fields as optional. That is why some fields are encoded separately, after the struct to which they belong.
//!
//! The appended fields include:
//!
//! - the *lineage*: random IDs that show which cluster a member's directory belongs to;
//! - the *time report*: the peer's estimate of the cluster's clock, by which keys expire;
//! - *offers*: fixed suffixes by which a member announces that it supports checksums or pings.
//!
//! Early builds of release 0.1.0 have no handshake. They ignore the `Handshake` and do not support `StatusUpdate`. In
//! step 2, they use only plain text, and an empty frame means "accepted".

use serde::{Deserialize, Serialize};

use super::checksums::{self, DAMAGED};
use crate::member::peers::handshake::{DiskState, Handshake, HandshakeResponse, StatusUpdate, TimeReport};
use crate::member::{Batch, forwarding};
use crate::server::config::settings::read_address;
use leasekv::consensus::{Body, Message};
use leasekv::id::Id;

/// The first bytes of a connection from another member.
pub const MAGIC: [u8; 8] = *b"\0leasekv";
/// The protocol version. It is sent right after [`MAGIC`].
pub const VERSION: u32 = 1;
/// The number of bytes before a connection's first frame: [`MAGIC`] plus the protocol version.
pub const OPENING_BYTES: usize = MAGIC.len() + 4;
/// The maximum length of a frame in bytes.
pub const MAX_BYTES: usize = 64 << 20;
/// The maximum length of a handshake frame. The limit is low because the peer is not authenticated yet.
pub const MAX_HELLO_BYTES: usize = 4 << 10;

/// The first frame on a connection between members. It identifies the sender and the intended receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello<'a> {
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

/// The suffix of a handshake response by which its sender announces that it supports pings. Older releases ignore it.
const PING_OFFER: &[u8] = b"\0pings";
/// The encoding of [`Frame::Ping`].
pub const PING: [u8; 4] = STATUS_FLAG.to_le_bytes();
/// The encoding of [`Frame::Busy`].
pub const BUSY: [u8; 4] = [0; 4];
/// The byte that acknowledges the arrival of a ping or other bytes.
pub const ACK: u8 = 6;

/// A frame that another member sends after the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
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

impl Frame {
    /// Whether the frame is evidence that its sender receives this member's messages. Release 0.1.0 does not
    /// acknowledge pings, so this is the only evidence that a connection to such a peer works. A Raft response counts
    /// as evidence. So does a message from a leader that still hears from a quorum. (A leader sets `in_doubt` in its
    /// messages if it suspects that it has lost its quorum.)
    pub fn is_answer(&self) -> bool {
        let Frame::Message(message) = self else {
            return false;
        };
        match &message.body {
            Body::Append(append) => !append.in_doubt,
            Body::Snapshot(part) => !part.in_doubt,
            Body::PreVote(_) | Body::Vote(_) | Body::TimeoutNow => false,
            Body::AppendResponse(_) | Body::SnapshotResponse(_) | Body::PreVoteResponse(_) | Body::VoteResponse(_) => {
                true
            }
        }
    }
}

/// Additional data at the end of a frame. It is not part of [`Frame`], because that enum is public and exhaustive, and
/// so cannot be extended. Releases up to 0.3.0 ignore this data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Supplement {
    None,
    /// The state of the sender's disk. Every decoded status update has this supplement.
    Disk(DiskState),
}

/// Writes the beginning of a connection: [`MAGIC`], the version, and the first frame.
pub fn write_opening(hello: &Hello<'_>, handshake: &Handshake, to: &mut Vec<u8>) {
    to.extend_from_slice(&MAGIC);
    to.extend_from_slice(&VERSION.to_le_bytes());
    write(to, |to| {
        let start = to.len();
        encode(hello, to);
        encode(handshake, to);
        encode(&handshake.address.as_deref().unwrap_or_default(), to);
        if let Some(lineage) = &handshake.lineage {
            encode(lineage, to);
            checksums::append_offer(start, to);
        }
    });
}

/// Decodes the first frame of a connection. Early builds of release 0.1.0 send only the `Hello`, so the `Handshake` is
/// optional.
///
/// # Errors
///
/// If the frame is invalid.
pub fn read_hello(frame: &[u8]) -> Result<(Hello<'_>, Option<Handshake>), String> {
    let checked = checksums::strip_offer(frame)?;
    let (hello, rest) = take(checked.unwrap_or(frame))?;
    let handshake = match rest.is_empty() {
        true => None,
        false => {
            let (handshake, rest) = take(rest)?;
            let (address, rest) = match rest.is_empty() {
                true => ("", rest),
                false => take(rest)?,
            };
            let (lineage, rest) = (!rest.is_empty()).then(|| take(rest)).transpose()?.unzip();
            // Releases without checksums send nothing after the lineage, so further bytes must be a corrupted offer of
            // checksums.
            if checked.is_none() && rest.is_some_and(|rest| !rest.is_empty()) {
                return Err(DAMAGED.to_owned());
            }
            Some(Handshake { address: read_address(address), lineage, ..handshake })
        }
    };
    Ok((hello, handshake))
}

/// Writes a frame with a consensus message.
pub fn write_message(message: &Message<Batch>, to: &mut Vec<u8>) {
    write(to, |to| {
        encode(message, to);
        if let Body::Snapshot(part) = &message.body
            && let Some(configuration) = &part.configuration
        {
            encode(configuration, to);
        }
    });
}

/// Writes a frame with a status update.
pub(crate) fn write_status_with(update: &StatusUpdate, disk: DiskState, to: &mut Vec<u8>) {
    let start = to.len();
    write(to, |to| {
        encode(update, to);
        if disk != DiskState::Works {
            // Two optional fields follow the struct: `failover_term`, which asks the leader of that term to hand over
            // its leadership, and then the disk state. So a term must be written whenever the disk state is. Term 0
            // means that no failover is requested.
            encode(&(update.failover_term.unwrap_or(0), disk), to);
        } else if let Some(term) = &update.failover_term {
            encode(term, to);
        }
    });
    to[start + 3] |= (STATUS_FLAG >> 24) as u8;
}

/// Writes a frame with a message about forwarded requests.
pub fn write_forwarded(message: &forwarding::Message, to: &mut Vec<u8>) {
    let start = to.len();
    write(to, |to| {
        encode(message, to);
        // A parcel is a batch of forwarded requests. Its appendix holds fields that were added later. They are encoded
        // after the message, where older releases ignore them.
        if let forwarding::Message::Parcel(forwarding::Parcel { appendix: Some(appendix), .. }) = message {
            encode(appendix, to);
        }
    });
    to[start + 3] |= (FORWARDED_FLAG >> 24) as u8;
}

/// Writes a frame that refuses a peer's handshake, with `reason` as plain text.
///
/// An empty `reason` is a special case: to a peer that has sent no `Handshake`, it means that the connection is
/// accepted.
pub fn write_refusal(reason: &str, to: &mut Vec<u8>) {
    write(to, |to| to.extend_from_slice(reason.as_bytes()));
}

/// Writes the frame that answers a peer's handshake.
pub fn write_response(answer: &HandshakeResponse, to: &mut Vec<u8>) {
    write_response_with(answer, None, to);
}

/// Like [`write_response`], and appends this member's time report if `time` is given.
pub(crate) fn write_response_with(answer: &HandshakeResponse, time: Option<TimeReport>, to: &mut Vec<u8>) {
    write(to, |to| {
        let start = to.len();
        to.push(0);
        encode(answer, to);
        if let Some(lineage) = &answer.lineage {
            encode(lineage, to);
            // Offer checksums only after a time report. Releases without checksums decode whatever follows the lineage
            // as a time report, so they would misread an offer in that position.
            if let Some(time) = &time {
                encode(time, to);
                checksums::append_offer(start, to);
            }
        }
        to.extend_from_slice(PING_OFFER);
    });
}

/// Whether the peer's answer to the handshake allows pings.
pub fn offers_pings(frame: &[u8]) -> bool {
    frame.ends_with(PING_OFFER)
}

/// Whether the sender of a handshake or a handshake response supports checksums.
///
/// # Errors
///
/// If the frame's own checksum is wrong.
pub(crate) fn offers_checksums(frame: &[u8]) -> Result<bool, String> {
    Ok(checksums::strip_offer(frame.strip_suffix(PING_OFFER).unwrap_or(frame))?.is_some())
}

/// Decodes the peer's handshake response and its time report. The response is `None` for an empty frame, which is how
/// early builds of release 0.1.0 accept a connection. Releases up to 0.3.0 send no time report.
///
/// # Errors
///
/// If the peer refused the connection, or the frame is invalid.
pub(crate) fn read_response_with_time(frame: &[u8]) -> Result<(Option<HandshakeResponse>, Option<TimeReport>), String> {
    let frame = frame.strip_suffix(PING_OFFER).unwrap_or(frame);
    match frame.split_first() {
        None => Ok((None, None)),
        Some((0, answer)) => {
            let (answer, rest) = take(answer)?;
            let (lineage, rest) = match rest.is_empty() {
                true => (None, rest),
                false => take(rest).map(|(lineage, rest)| (Some(lineage), rest))?,
            };
            Ok((Some(HandshakeResponse { lineage, ..answer }), take_if_any(rest)?))
        }
        Some(_) => Err(format!("refused: {}", String::from_utf8_lossy(frame))),
    }
}

/// Decodes the frame that begins at `at`, of any kind that may follow the handshake, and moves `at` to its end. Returns
/// `None` if the frame is not complete yet.
///
/// # Errors
///
/// If the frame is longer than [`MAX_BYTES`] or invalid.
pub(crate) fn next_with_supplement(
    bytes: &[u8],
    at: &mut usize,
    has_checksums: bool,
) -> Result<Option<(Frame, Supplement)>, String> {
    let flags = bytes.get(*at + 3).map_or(0, |byte| u32::from(*byte) << 24);
    let frame = if has_checksums { next_checked(bytes, at) } else { next(bytes, at, MAX_BYTES) };
    let Some(frame) = frame? else {
        return Ok(None);
    };
    let mut supplement = Supplement::None;
    let frame = match flags & STATUS_FLAG != 0 {
        _ if flags & FORWARDED_FLAG != 0 => {
            let (mut message, rest) = take(frame)?;
            if let forwarding::Message::Parcel(parcel) = &mut message {
                parcel.appendix = take_if_any(rest)?;
            }
            Frame::Forwarded(message)
        }
        true if frame.is_empty() => Frame::Ping,
        false if frame.is_empty() => Frame::Busy,
        true => {
            let (update, rest) = take(frame)?;
            let (term, rest) = if rest.is_empty() { (0, rest) } else { take(rest)? };
            // Treat a missing or unknown disk state as `Works`, so that a later release can add states without breaking
            // the connection.
            supplement = Supplement::Disk(take(rest).map_or(DiskState::Works, |(disk, _)| disk));
            Frame::StatusUpdate(StatusUpdate { failover_term: (term > 0).then_some(term), ..update })
        }
        false => {
            let (mut message, rest): (Message<Batch>, _) = take(frame)?;
            if let Body::Snapshot(part) = &mut message.body {
                part.configuration = take_if_any(rest)?;
            }
            Frame::Message(message)
        }
    };
    Ok(Some((frame, supplement)))
}

/// Appends a frame: the length field, followed by the data that `body` writes.
fn write(to: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = to.len();
    to.extend_from_slice(&[0; 4]);
    body(to);
    let length = to.len() - start - 4;
    let length = u32::try_from(length).expect("a frame is smaller than 4 GiB");
    to[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

fn encode(what: &impl Serialize, to: &mut Vec<u8>) {
    let bytes = std::mem::take(to);
    *to = postcard::to_extend(what, bytes).expect("writing to memory cannot fail");
}

/// Reads the version at the beginning of a connection. Returns `None` if it has not arrived yet.
///
/// # Errors
///
/// If the connection does not begin with [`MAGIC`].
pub fn version(bytes: &[u8]) -> Result<Option<u32>, String> {
    let length = bytes.len().min(MAGIC.len());
    if bytes[..length] != MAGIC[..length] {
        return Err("its first bytes are not those of the protocol between members".to_owned());
    }
    let version = bytes.get(MAGIC.len()..OPENING_BYTES);
    Ok(version.map(|bytes| u32::from_le_bytes(bytes.try_into().expect("the slice has four bytes"))))
}

/// Returns the data of the frame that begins at `at`, and moves `at` to its end. Returns `None` if the frame is not
/// complete yet.
///
/// # Errors
///
/// If the frame is longer than `max`.
pub fn next<'a>(bytes: &'a [u8], at: &mut usize, max: usize) -> Result<Option<&'a [u8]>, String> {
    let Some((length, rest)) = bytes[*at..].split_first_chunk() else {
        return Ok(None);
    };
    let length = read_length(*length, max)?;
    let frame = rest.get(..length);
    if frame.is_some() {
        *at += 4 + length;
    }
    Ok(frame)
}

/// Like [`next`], for a frame with checksums.
fn next_checked<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Option<&'a [u8]>, String> {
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
    Ok(Some(checksums::strip(frame)?))
}

/// Decodes a frame's length field, without the flags in its two highest bits.
fn read_length(field: [u8; 4], max: usize) -> Result<usize, String> {
    match (u32::from_le_bytes(field) & !(STATUS_FLAG | FORWARDED_FLAG)) as usize {
        length if length > max => Err(format!("a frame has {length} bytes, but at most {max} are allowed")),
        length => Ok(length),
    }
}

/// Decodes an optional value at the end of a frame.
fn take_if_any<'a, T: Deserialize<'a>>(rest: &'a [u8]) -> Result<Option<T>, String> {
    (!rest.is_empty()).then(|| Ok(take(rest)?.0)).transpose()
}

/// Decodes a value from the beginning of `bytes`. Returns the value and the remaining bytes.
fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), String> {
    let read = postcard::take_from_bytes(bytes);
    read.map_err(|error| format!("{} bytes that cannot be decoded: {error}", bytes.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::peers::handshake::{LogEnd, Refusal, Status};
    use crate::member::peers::history::History;
    use crate::member::peers::lineage::Lineage;
    use leasekv::consensus::message::Append;
    use leasekv::consensus::{Entry, Incarnation, Index, LogId, Payload, Term, Time};

    const HELLO: Hello<'static> = Hello { cluster: u128::MAX - 5, from: Id(1), to: Id(0xABC), password: "secret" };

    fn next_frame(bytes: &[u8], at: &mut usize) -> Result<Option<Frame>, String> {
        Ok(next_with_supplement(bytes, at, false)?.map(|(frame, _)| frame))
    }

    fn read_response(frame: &[u8]) -> Result<Option<HandshakeResponse>, String> {
        read_response_with_time(frame).map(|(answer, _)| answer)
    }

    fn message() -> Message<Batch> {
        let batch = Batch { at_ms: 1_700_000_000_000, requests: (0..=255).collect() };
        let entry = |payload| Entry { term: Term(3), payload };
        let last = LogId { term: Term(2), index: Index(900) };
        Message {
            term: Term(3),
            leader: Id(1),
            incarnation: Incarnation(77),
            body: Body::Append(Append {
                previous: last,
                entries: vec![entry(Payload::Noop), entry(Payload::Command(batch))],
                commit: Index(899),
                response_wanted: true,
                deferred: false,
                in_doubt: false,
                route: vec![Id(2)],
                receipts: Vec::new(),
                sent_at: Time::ZERO,
            }),
        }
    }

    fn introduction() -> Handshake {
        let mut history = History::default();
        history.record_start(77);
        Handshake {
            version: 2,
            history,
            state: Status::default(),
            log: LogEnd::default(),
            address: Some("a.example:7001".to_owned()),
            lineage: Some(Lineage {
                committed_id: Some(u64::MAX),
                logged_id: Some(u64::MAX),
                origin: Some(77),
                peer_origins: vec![(Id(0xFFF0), u32::MAX); 42],
            }),
        }
    }

    #[test]
    fn a_connection_is_read_as_it_was_written() {
        let notice =
            StatusUpdate { moment: introduction().history.stamp(), state: Status::default(), failover_term: Some(3) };
        let mut bytes = Vec::new();
        write_opening(&HELLO, &introduction(), &mut bytes);
        write_message(&message(), &mut bytes);
        write_status_with(&notice, DiskState::Works, &mut bytes);
        let question = forwarding::Message::Question { serial: u64::MAX };
        write_forwarded(&question, &mut bytes);
        assert_eq!(version(&bytes), Ok(Some(VERSION)));
        let mut at = OPENING_BYTES;
        let hello = next(&bytes, &mut at, MAX_HELLO_BYTES).expect("short");
        let hello = read_hello(hello.expect("whole"));
        assert_eq!(hello, Ok((HELLO, Some(introduction()))));
        let frame = next_frame(&bytes, &mut at);
        assert_eq!(frame, Ok(Some(Frame::Message(message()))));
        let frame = next_frame(&bytes, &mut at);
        assert_eq!(frame, Ok(Some(Frame::StatusUpdate(notice))));
        assert_eq!(next_frame(&bytes, &mut at), Ok(Some(Frame::Forwarded(question))));
        assert_eq!(at, bytes.len());
    }

    #[test]
    fn the_state_of_a_disk_follows_a_status_update() {
        for (failover_term, disk) in [(None, DiskState::Works), (None, DiskState::Hangs), (Some(3), DiskState::Hangs)] {
            let (update, mut bytes) =
                (StatusUpdate { moment: None, state: Status::default(), failover_term }, Vec::new());
            write_status_with(&update, disk, &mut bytes);
            let read = next_with_supplement(&bytes, &mut 0, false);
            assert_eq!(read, Ok(Some((Frame::StatusUpdate(update), Supplement::Disk(disk)))));
        }
    }

    #[test]
    fn the_appendix_of_a_parcel_follows_the_message_that_earlier_releases_read() {
        let (bare, flag) = ([0, 3, 9, 5, 1, 0, 0], (FORWARDED_FLAG >> 24) as u8);
        let (tracked, accesses) = (&[0, 1, 5][..], &[1, 1, 9, 5, 2, 0, 1, 1, b'k', 0][..]);
        for appendix in [&[], tracked, accesses] {
            let length = u8::try_from(bare.len() + appendix.len()).expect("it is short");
            let frame = [&[length, 0, 0, flag], &bare[..], appendix].concat();
            let Ok(Some(Frame::Forwarded(message))) = next_frame(&frame, &mut 0) else {
                panic!("{frame:?} is not read");
            };
            let (mut written, mut without) = (Vec::new(), Vec::new());
            write_forwarded(&message, &mut written);
            encode(&message, &mut without);
            assert_eq!((written, without), (frame, bare.to_vec()));
        }
    }

    #[test]
    fn members_of_the_first_version_are_understood_and_understand() {
        let mut bytes = Vec::new();
        encode(&HELLO, &mut bytes);
        assert_eq!(read_hello(&bytes), Ok((HELLO, None)));
        encode(&introduction(), &mut bytes);
        let (_, bare) = read_hello(&bytes).expect("as e7062f87 writes it");
        assert!(bare.is_some_and(|it| it.address.is_none() && it.lineage.is_none()));
        // The previous release decodes only the `Hello`, and ignores the bytes after it.
        assert_eq!(postcard::from_bytes(&bytes), Ok(HELLO));
        assert_eq!(read_response(b""), Ok(None));
        assert_eq!(read_response(b"no"), Err("refused: no".to_owned()));
    }

    #[test]
    fn the_longest_hello_fits_into_its_frame() {
        let mut introduction = introduction();
        for mark in 0..1_000 {
            introduction.history.record_start(u32::MAX - mark);
            introduction.history.set_count(1 << 40);
        }
        let password = "x".repeat(512);
        let hello = Hello { password: &password, ..HELLO };
        let mut bytes = Vec::new();
        write_opening(&hello, &introduction, &mut bytes);
        let frame = next(&bytes, &mut { OPENING_BYTES }, MAX_HELLO_BYTES).expect("short enough");
        let read = read_hello(frame.expect("whole"));
        assert_eq!(read, Ok((hello, Some(introduction))));
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let answer = HandshakeResponse { refusal: Some(Refusal::OldCopy), lineage: introduction().lineage };
        for time in
            [None, Some(TimeReport::Counted { term: 3, ms: u64::MAX }), Some(TimeReport::TimeOfDay { unix_ms: 0 })]
        {
            let mut bytes = Vec::new();
            write_response_with(&answer, time, &mut bytes);
            let frame = next(&bytes, &mut 0, MAX_HELLO_BYTES).expect("short enough").expect("whole");
            assert_eq!(read_response_with_time(frame), Ok((Some(answer.clone()), time)));
            assert!(offers_pings(frame));
            assert_eq!(offers_checksums(frame), Ok(time.is_some()));
        }
    }

    #[test]
    fn what_is_not_whole_is_waited_for_and_what_is_too_long_refused_at_once() {
        let mut bytes = Vec::new();
        write_message(&message(), &mut bytes);
        for end in 0..bytes.len() {
            let mut at = 0;
            assert_eq!(next_frame(&bytes[..end], &mut at), Ok(None));
            assert_eq!(at, 0);
        }
        let problem = next_frame(&[0, 0, 0, 5], &mut 0).expect_err("80 MiB");
        assert!(problem.contains("83886080 bytes"), "{problem}");
    }

    fn with_each_bit_changed(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (0..8 * bytes.len()).map(|bit| {
            let mut changed = bytes.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            changed
        })
    }

    #[test]
    fn each_changed_bit_of_a_frame_is_noticed_without_further_bytes() {
        let read = |bytes: &[u8]| next_with_supplement(bytes, &mut 0, true);
        let mut long = Vec::new();
        write_message(&message(), &mut long);
        for (mut bytes, frame) in
            [(long, Frame::Message(message())), (PING.into(), Frame::Ping), (BUSY.into(), Frame::Busy)]
        {
            checksums::add(0, &mut bytes);
            assert_eq!(read(&bytes), Ok(Some((frame, Supplement::None))));
            assert!((0..bytes.len()).all(|end| read(&bytes[..end]) == Ok(None)));
            assert!(with_each_bit_changed(&bytes).all(|changed| read(&changed) == Err(DAMAGED.to_owned())));
        }
        assert_eq!(read(&[0; 12]), Err(DAMAGED.to_owned()));
    }

    #[test]
    fn no_changed_bit_of_a_handshake_is_believed() {
        let (mut opening, mut response) = (Vec::new(), Vec::new());
        write_opening(&HELLO, &introduction(), &mut opening);
        for changed in with_each_bit_changed(&opening[OPENING_BYTES + 4..]) {
            assert_eq!(read_hello(&changed), Err(DAMAGED.to_owned()));
        }
        let answer = HandshakeResponse { refusal: None, lineage: introduction().lineage };
        let time = Some(TimeReport::Counted { term: 3, ms: 5 });
        write_response_with(&answer, time, &mut response);
        // If the offer itself is hit, the peer refuses the first frame, which lacks its checksums.
        for changed in with_each_bit_changed(&response[4..]).filter(|changed| offers_checksums(changed).is_ok()) {
            assert_eq!(read_response_with_time(&changed), Ok((Some(answer.clone()), time)));
        }
    }

    #[test]
    fn the_handshake_of_a_release_without_checksums_is_understood() {
        let (handshake, mut frame) = (introduction(), Vec::new());
        encode(&(HELLO, &handshake, "a.example:7001", handshake.lineage.as_ref().expect("it has one")), &mut frame);
        assert_eq!(read_hello(&frame), Ok((HELLO, Some(handshake))));
        assert_eq!(offers_checksums(&frame), Ok(false));
    }

    #[test]
    fn garbage_is_an_error() {
        assert!(version(b"GET / HTTP/1.1").is_err());
        assert_eq!(version(&MAGIC[..5]), Ok(None));
        let mut bytes = Vec::new();
        write_message(&message(), &mut bytes);
        for end in 4..bytes.len() {
            assert!(take::<Message<Batch>>(&bytes[4..end]).is_err());
        }
        for seed in 0..=255_u8 {
            // These bytes may be valid by chance, but decoding them must not panic.
            let garbage: Vec<u8> = (0..64).map(|at| seed.wrapping_mul(at).rotate_left(3)).collect();
            let _ = take::<Message<Batch>>(&garbage);
            let _ = take::<forwarding::Message>(&garbage);
            // An empty parcel, with garbage as its appendix.
            let parcel = [&[70, 0, 0, (FORWARDED_FLAG >> 24) as u8], &[0; 6][..], &garbage].concat();
            let _ = next_frame(&parcel, &mut 0);
            let _ = read_hello(&garbage);
            let _ = read_response(&garbage);
        }
    }
}
