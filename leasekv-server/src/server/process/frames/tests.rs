use std::fmt::Write;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::*;
use crate::member::peers::handshake::{LogEnd, Refusal, Status};
use crate::member::peers::history::History;
use crate::member::peers::lineage::Lineage;
use crate::redis::channels::Topic;
use crate::redis::request_limits::KeyCapacity;
use leasekv::consensus::configuration::Configuration;
use leasekv::consensus::message::{
    Append, AppendOutcome, AppendResponse, Receipt, SnapshotPart, SnapshotResponse, VoteRequest, VoteResponse,
};
use leasekv::consensus::{Entry, Incarnation, Index, LogId, Payload, Term, Time};

/// A line for each of [`openings`], [`responses`] and [`frames`], with the bytes that release 0.11.0 sends for it.
const RECORDED: &str = include_str!("../../../../tests/server/releases/0.11.0/frames.txt");
const HELLO: Hello<'static> = Hello { cluster: u128::MAX - 5, from: Id(1), to: Id(0xABC), password: "secret" };
const LAST: LogId = LogId { term: Term(2), index: Index(900) };

/// Builds a value with private fields from a tuple of them. An enum is its variant's number, followed by its fields.
fn built<T: DeserializeOwned>(fields: impl Serialize) -> T {
    let mut bytes = Vec::new();
    encoding::append(&fields, &mut bytes);
    let (value, rest) = take(&bytes).expect("the fields of that type");
    assert!(rest.is_empty());
    value
}

fn handshake() -> Handshake {
    let mut history = History::default();
    history.record_start(77);
    history.set_count(300);
    let lineage =
        Lineage { committed_id: Some(u64::MAX), logged_id: Some(5), origin: Some(77), peer_origins: vec![(Id(2), 78)] };
    let (state, log) = (Status { has_log: true, lacks_room: false }, LogEnd { term: 3, index: 900 });
    Handshake { version: 8, history, state, log, address: Some("a.example:7001".to_owned()), lineage }
}

fn openings() -> [Handshake; 2] {
    [handshake(), Handshake { address: None, lineage: Lineage::default(), ..handshake() }]
}

fn responses() -> Vec<Response> {
    let answer = |refusal, time| Response::Answer(HandshakeResponse { refusal, lineage: handshake().lineage }, time);
    let refusals = [Refusal::OldCopy, Refusal::Emptied, Refusal::Removed, Refusal::Stranger];
    let mut all = vec![answer(None, TimeReport::Counted { term: 3, ms: 1 << 40 })];
    all.extend(refusals.map(|refusal| answer(Some(refusal), TimeReport::TimeOfDay { unix_ms: 1 << 41 })));
    all.extend([Response::Dismissal, Response::Refusal("its password is wrong".to_owned())]);
    all
}

fn raft_messages() -> impl Iterator<Item = Message<Batch>> {
    let mut configuration = Configuration::initial([(Id(1), "a:1".to_owned())], Duration::from_millis(400));
    configuration.removed.insert(Id(7));
    let (configuration, sent_at) = (Box::new(configuration), Time::from_epoch(Duration::from_millis(1_234)));
    let batch = Batch { at_ms: 1_700_000_000_000, requests: (0..9).collect() };
    let payloads = [Payload::Noop, Payload::Command(batch), Payload::Configuration(configuration.clone())];
    let outcomes = [AppendOutcome::Matched(Index(8)), AppendOutcome::Refused { previous: Index(9), hint: LAST }];
    let receipts = outcomes.map(|outcome| Receipt { follower: Id(2), incarnation: Incarnation(78), outcome }).to_vec();
    let append = Append {
        previous: LAST,
        entries: payloads.map(|payload| Entry { term: Term(3), payload }).into(),
        commit: Index(899),
        response_wanted: true,
        deferred: false,
        in_doubt: false,
        route: vec![Id(2)],
        receipts: receipts.clone(),
        sent_at,
    };
    let (last, items) = (LAST, vec![1, 2, 3]);
    let part =
        SnapshotPart { last, start: 4, end: 6, whole: None, configuration: None, in_doubt: true, items, sent_at };
    let bodies = [
        Body::Append(append.clone()),
        Body::Append(Append { entries: Vec::new(), response_wanted: false, in_doubt: true, ..append }),
        Body::AppendResponse(AppendResponse { receipts, commit: Index(899), sent_at: Time::NEVER }),
        Body::Snapshot(part.clone()),
        Body::Snapshot(SnapshotPart { whole: Some(vec![last]), configuration: Some(configuration), ..part }),
        Body::SnapshotResponse(SnapshotResponse { last, have: 6, sent_at }),
        Body::PreVote(VoteRequest { last, leader_suspected: true }),
        Body::PreVoteResponse(VoteResponse { granted: false, last }),
        Body::Vote(VoteRequest { last, leader_suspected: false }),
        Body::VoteResponse(VoteResponse { granted: true, last }),
        Body::TimeoutNow,
    ];
    bodies.into_iter().map(|body| Message { term: Term(3), leader: Id(1), incarnation: Incarnation(77), body })
}

fn forwarded_messages() -> Vec<forwarding::Message> {
    use forwarding::Message::*;
    let (term, items) = (Term(3), built(vec![0_u8, 1, 2]));
    let parcel = forwarding::Parcel { term, run: 9, first: 1, items, writes: vec![4, 5], ..Default::default() };
    let rights = ("user", vec![(true, 2_u8, "get")], vec![((true, false), "k*")], vec!["c*"]);
    let restrictions = built(vec![(rights, vec![(2_u64, "label")])]);
    let topics = [Topic::Channel, Topic::Pattern, Topic::Shard].map(|topic| (2, topic(b"c".to_vec())));
    vec![
        Parcel(parcel.clone()),
        Parcel(forwarding::Parcel { tracked: vec![2, 3], ..parcel.clone() }),
        Parcel(forwarding::Parcel { tracked: vec![3], restrictions, ..parcel }),
        Probe { run: 9, sent: 4 },
        Resend { run: 9, from: 2 },
        Question { serial: u64::MAX },
        Answer { serial: 5, commit: LAST, at_ms: 1 << 40 },
        Committed(LAST),
        Claim { position: 6, claim: built((Index(900), vec![(3_usize, 1_u64 << 60)], "group")) },
        Release { position: 6 },
        Subscribers { is_whole: true, counts: topics.into() },
        Durations(vec![(9, 2, Duration::from_millis(1_500))]),
        Survey,
        Copies(vec![(Id(2), Index(899))]),
        Accesses { term, all: vec![(9, 2, built((3_u8, 0_u8, (1_u8, "r"), (2_u8, "w"), true)))] },
        HealthReport { term, has_delay: false },
        HealthReport { term, has_delay: true },
        PaddedProbe { term, number: 77 },
        PaddedEcho { term, number: 77 },
        FormerTime { term, ms: 1 << 40 },
    ]
}

fn frames() -> Vec<Frame> {
    let (moment, state) = (handshake().history.stamp(), Status { has_log: false, lacks_room: true });
    let updates = [
        StatusUpdate { moment: None, state, failover_term: None, disk: DiskState::Works, key_capacity: None },
        StatusUpdate { moment, state, failover_term: Some(3), disk: DiskState::Works, key_capacity: None },
        StatusUpdate { moment, state, failover_term: None, disk: DiskState::Hangs, key_capacity: None },
        StatusUpdate { moment, state, failover_term: Some(3), disk: DiskState::LostFiles, key_capacity: None },
    ];
    let mut all = vec![Frame::Ping, Frame::Busy];
    all.extend(updates.map(Frame::StatusUpdate));
    all.extend(raft_messages().map(Frame::Message));
    all.extend(forwarded_messages().into_iter().map(Frame::Forwarded));
    all
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    // A frame is appended to those that wait.
    let mut bytes = vec![0xFF; 3];
    write(&mut bytes);
    bytes.split_off(3)
}

fn bytes_of(frame: &Frame) -> Vec<u8> {
    written(|to| match frame {
        Frame::Message(message) => write_message(message, to),
        Frame::StatusUpdate(update) => write_status(update, to),
        Frame::Ping => write_ping(to),
        Frame::Busy => write_busy(to),
        Frame::Forwarded(message) => write_forwarded(message, to),
    })
}

/// The data of the handshake's frame at the end of `bytes`.
fn data(bytes: &[u8], mut at: usize) -> &[u8] {
    let frame = next(bytes, &mut at).expect("it is short").expect("it is whole");
    assert_eq!(at, bytes.len());
    frame
}

#[test]
fn every_frame_has_the_bytes_of_0_11_0_and_is_read_as_it_was_written() {
    let mut recorded = RECORDED.lines();
    let mut compare = |bytes: &[u8]| {
        let mut hex = String::new();
        bytes.iter().for_each(|byte| write!(hex, "{byte:02x}").expect("it is in memory"));
        let (name, expected) = recorded.next().and_then(|line| line.split_once(' ')).expect("a line");
        assert_eq!(hex, expected.replace("<padding>", &"00".repeat(16_384)), "{name}");
    };
    for handshake in openings() {
        let bytes = written(|to| write_opening(&HELLO, &handshake, to));
        compare(&bytes);
        assert_eq!(version(&bytes), Ok(Some(VERSION)));
        assert_eq!(read_hello(data(&bytes, OPENING_BYTES)), Ok((HELLO, Some(handshake))));
    }
    for response in responses() {
        let bytes = written(|to| write_response(&response, to));
        compare(&bytes);
        assert_eq!(read_response(data(&bytes, 0)), Ok(Some(response)));
    }
    for frame in frames() {
        let (bytes, mut at) = (bytes_of(&frame), 0);
        compare(&bytes);
        assert_eq!((next_frame(&bytes, &mut at), at), (Ok(Some(frame)), bytes.len()));
    }
    assert_eq!(recorded.next(), None);
}

#[test]
fn a_status_keeps_its_other_fields_beside_a_capacity_for_keys() {
    for frame in frames() {
        let Frame::StatusUpdate(update) = frame else { continue };
        let frame = Frame::StatusUpdate(StatusUpdate { key_capacity: Some(KeyCapacity([0, 300, u32::MAX])), ..update });
        assert_eq!(next_frame(&bytes_of(&frame), &mut 0), Ok(Some(frame)));
    }
}

#[test]
fn the_handshakes_and_responses_of_releases_without_checksums_are_too_old() {
    let opening = written(|to| write_opening(&HELLO, &handshake(), to));
    let frame = data(&opening, OPENING_BYTES);
    // Each of those releases has sent more of today's fields.
    for end in written(|to| encoding::append(&HELLO, to)).len()..=frame.len() - checksums::BYTES - HELLO_TRAILER.len() {
        assert_eq!(read_hello(&frame[..end]), Ok((HELLO, None)));
    }
    let response = written(|to| write_response(&responses()[0], to));
    let frame = data(&response, 0);
    for end in 0..=frame.len() - checksums::BYTES - ANSWER_TRAILER.len() {
        assert_eq!(read_response(&frame[..end]), Ok(None));
        assert_eq!(read_response(&[&frame[..end], b"\0pings"].concat()), Ok(None));
    }
}

#[test]
fn the_longest_hello_fits_into_its_frame() {
    let mut handshake = handshake();
    handshake.lineage.logged_id = Some(u64::MAX);
    handshake.lineage.peer_origins = vec![(Id(0xFFF0), u32::MAX); 42];
    for mark in 0..1_000 {
        handshake.history.record_start(u32::MAX - mark);
        handshake.history.set_count(1 << 40);
    }
    let password = "x".repeat(512);
    let hello = Hello { password: &password, ..HELLO };
    let bytes = written(|to| write_opening(&hello, &handshake, to));
    assert_eq!(read_hello(data(&bytes, OPENING_BYTES)), Ok((hello, Some(handshake))));
}

#[test]
fn a_frame_that_is_too_long_is_refused_at_once() {
    let length = [0, 0, 0, 5];
    let problem = String::from(next_frame(&[length, checksums::of(&length)].concat(), &mut 0).expect_err("80 MiB"));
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
fn a_part_of_a_frame_is_waited_for_and_each_changed_bit_is_noticed_without_further_bytes() {
    for bytes in frames().iter().map(bytes_of).filter(|bytes| bytes.len() < 1_000) {
        let mut at = 0;
        assert!((0..bytes.len()).all(|end| next_frame(&bytes[..end], &mut at) == Ok(None)) && at == 0);
        assert!(with_each_bit_changed(&bytes).all(|changed| next_frame(&changed, &mut 0) == Err(FrameError::Damaged)));
    }
    assert_eq!(next_frame(&[0; 12], &mut 0), Err(FrameError::Damaged));
}

#[test]
fn no_changed_bit_of_a_handshake_is_believed_or_taken_for_an_old_release() {
    let opening = written(|to| write_opening(&HELLO, &handshake(), to));
    for changed in with_each_bit_changed(data(&opening, OPENING_BYTES)) {
        assert_eq!(read_hello(&changed), Err(FrameError::Damaged));
    }
    let response = written(|to| write_response(&responses()[0], to));
    for changed in with_each_bit_changed(data(&response, 0)) {
        assert_eq!(read_response(&changed), Err(FrameError::Damaged));
    }
}

#[test]
fn garbage_is_an_error() {
    assert!(version(b"GET / HTTP/1.1").is_err());
    assert_eq!(version(&MAGIC[..5]), Ok(None));
    let bytes = written(|to| encoding::append(&raft_messages().next().expect("an append"), to));
    assert!((0..bytes.len()).all(|end| take::<Message<Batch>>(&bytes[..end]).is_err()));
    for seed in 0..=255_u8 {
        // These bytes may be valid by chance, but decoding them must not panic.
        let garbage: Vec<u8> = (0..64).map(|at| seed.wrapping_mul(at).rotate_left(3)).collect();
        // The second is an empty parcel, with garbage as its appendix.
        for data in [garbage.clone(), [&[0; 6][..], &garbage].concat()] {
            for flag in [0, STATUS_FLAG, FORWARDED_FLAG] {
                let _ = next_frame(&written(|to| write_checked(flag, to, |to| to.extend(&data))), &mut 0);
            }
        }
        let checked = [&garbage[..], &checksums::of(&garbage)].concat();
        let _ = read_hello(&[&checked, HELLO_TRAILER].concat());
        let _ = read_response(&[&checked, ANSWER_TRAILER].concat());
        let _ = (read_hello(&garbage), read_response(&garbage));
    }
}

#[test]
fn the_checksum_does_not_double_the_memory_of_a_long_frame() {
    let mut frame = Vec::new();
    write_checked(FORWARDED_FLAG, &mut frame, |to| to.extend_from_slice(&vec![0; 8 << 20]));
    assert!(frame.capacity() < 10 << 20, "{}", frame.capacity());
}
