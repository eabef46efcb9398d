//! Tests of the wire format. Decoding must never panic, whatever a datagram contains. Encoding a message and decoding
//! it again must result in the same message.

mod messages;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::members::MAX_MEMBERS;
use leasekv::consensus::message::{Append, AppendOutcome, Receipt};
use leasekv::consensus::{Body, Entry, Incarnation, Index, LogId, Message, Payload, Term, Time};
use leasekv::course::decode::{Incoming, decode};
use leasekv::course::encode::{encode_answer, encode_hello, encode_peer_message};
use leasekv::course::{MAX_DATAGRAM_BYTES, MAX_MID_BYTES, MAX_NUMBER};
use leasekv::id::Id;
use leasekv::kv::{Answer, AnswerReport, Command, Operation, Outcome, Put, Request, TakeOver};
use leasekv::replica::{Options, PeerMessage};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use messages::{entry, id, message_like_json, peer_message};

/// Creates an append that contains only these entries.
fn append_with(entries: Vec<Entry<Command>>) -> PeerMessage {
    let append = Append {
        previous: LogId::default(),
        entries,
        commit: Index(0),
        response_wanted: true,
        deferred: false,
        in_doubt: false,
        route: vec![Id(2)],
        receipts: Vec::new(),
        sent_at: Time::ZERO,
    };
    let message = Message { term: Term(1), leader: Id(0), incarnation: Incarnation(7), body: Body::Append(append) };
    PeerMessage { message, report: None }
}

proptest! {
    #[test]
    fn no_bytes_make_decoding_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let _ = decode(&bytes);
    }

    #[test]
    fn no_json_of_a_similar_shape_makes_decoding_panic(value in message_like_json()) {
        if let Err(error) = decode(value.to_string().as_bytes()) {
            prop_assert!(error.len() < 300, "an error fits on a line: {error}");
        }
    }

    #[test]
    fn a_damaged_message_does_not_make_decoding_panic(
        peer_message in peer_message(),
        place in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut datagram = Vec::new();
        encode_peer_message(&mut datagram, Id(1), Id(2), &peer_message);
        let position = place.index(datagram.len());
        datagram[position] = byte;
        let _ = decode(&datagram);
        datagram.truncate(position);
        prop_assert!(decode(&datagram).is_err());
    }

    #[test]
    fn every_letter_survives_encoding_and_decoding(
        from in id(),
        to in id(),
        peer_message in peer_message(),
    ) {
        let mut datagram = Vec::new();
        encode_peer_message(&mut datagram, from, to, &peer_message);
        let decoded = decode(&datagram).expect("what we write we can read");
        prop_assert_eq!(decoded, Incoming::Peer { from, to, peer_message });
    }

    #[test]
    fn an_entry_takes_no_more_bytes_than_its_bound(entry in entry()) {
        let (mut without, mut with) = (Vec::new(), Vec::new());
        encode_peer_message(&mut without, Id(1), Id(2), &append_with(vec![]));
        encode_peer_message(&mut with, Id(1), Id(2), &append_with(vec![entry.clone()]));
        // `<` rather than `<=`: `size_bound` must leave one byte for the comma between two entries.
        prop_assert!(with.len() - without.len() < entry.size_bound());
    }

    #[test]
    fn a_clients_request_is_read(
        client in id(),
        to in id(),
        mid in ".{0,60}",
        key in any::<String>(),
        value in any::<String>(),
    ) {
        let put = json!({
            "src": client, "dst": to, "leader": "FFFF", "type": "put",
            "MID": mid, "key": key, "value": value,
        });
        let operation = Operation::Put { key: key.clone(), value };
        let request = Request { client, mid: mid.clone(), operation };
        prop_assert_eq!(
            decode(put.to_string().as_bytes()).expect("a put"),
            Incoming::Request { to, request }
        );
        let get = json!({
            "src": client, "dst": to, "type": "get", "MID": mid, "key": key, "extra": [1],
        });
        let request = Request { client, mid, operation: Operation::Get { key } };
        prop_assert_eq!(
            decode(get.to_string().as_bytes()).expect("a get"),
            Incoming::Request { to, request }
        );
    }

    #[test]
    fn an_answer_is_written_as_the_course_wants_it(
        client in id(),
        leader in id(),
        mid in any::<String>(),
        value in any::<String>(),
    ) {
        for (outcome, kind, expected) in [
            (Outcome::Stored, "ok", Value::Null),
            (Outcome::Value(value.clone()), "ok", Value::from(value.clone())),
            (Outcome::Redirect, "redirect", Value::Null),
            (Outcome::Fail, "fail", Value::Null),
        ] {
            let answer = Answer { client, mid: mid.clone(), leader, outcome };
            let mut datagram = Vec::new();
            encode_answer(&mut datagram, Id(3), &answer);
            let written: Value = serde_json::from_slice(&datagram).expect("JSON");
            prop_assert_eq!(&written["type"], kind);
            prop_assert_eq!(&written["src"], "0003");
            prop_assert_eq!(&written["dst"], &Value::from(client.to_string()));
            prop_assert_eq!(&written["leader"], &Value::from(leader.to_string()));
            prop_assert_eq!(&written["MID"], &Value::from(mid.clone()));
            prop_assert_eq!(&written["value"], &expected);
        }
    }
}

#[test]
fn the_largest_append_fits_into_a_datagram_whatever_its_route_carries() {
    // Unlike in standard Raft, followers relay an append along a chain. The append lists the followers still to visit
    // and the replies collected so far. For the worst case, put all followers into both lists.
    let others = 1..MAX_MEMBERS as u16;
    let log_id = LogId { term: Term(MAX_NUMBER), index: Index(MAX_NUMBER) };
    let receipt = |follower| Receipt {
        follower: Id(follower),
        incarnation: Incarnation(u32::MAX),
        outcome: AppendOutcome::Refused { previous: Index(MAX_NUMBER), hint: log_id },
    };
    let append = Append {
        previous: log_id,
        entries: Vec::new(),
        commit: Index(MAX_NUMBER),
        response_wanted: false,
        deferred: true,
        in_doubt: true,
        route: others.clone().map(Id).collect(),
        receipts: others.map(receipt).collect(),
        sent_at: Time::from_epoch(Duration::MAX),
    };
    let peer_message = PeerMessage {
        message: Message {
            term: Term(MAX_NUMBER),
            leader: Id(1),
            incarnation: Incarnation(u32::MAX),
            body: Body::Append(append),
        },
        report: Some(AnswerReport {
            applied: Index(MAX_NUMBER),
            settled: Index(MAX_NUMBER),
            forgotten: Index(MAX_NUMBER),
        }),
    };
    let mut datagram = Vec::new();
    encode_peer_message(&mut datagram, Id(1), Id(2), &peer_message);
    // The overhead of a log entry in bytes, measured on a put whose strings are all empty.
    let frame = {
        let put = Put { key: String::new(), value: String::new(), client: Id(0), mid: String::new(), answerer: Id(0) };
        let payload = Payload::Command(Command::Put(Arc::new(put)));
        Entry { term: Term(1), payload }.size_bound()
    };
    // `most` is the number of bytes that remain in this datagram for the strings of a put. Options that allow one byte
    // more, in a put or in an append, must be rejected.
    let most = MAX_DATAGRAM_BYTES - datagram.len() - frame;
    let mut largest_put = Options::default();
    largest_put.kv.limits.max_put_bytes = most + 1;
    let mut largest_batch = Options::default();
    largest_batch.consensus.limits.max_append_bytes = most + 1;
    for options in [largest_put, largest_batch] {
        options.check().expect_err("too much for a datagram");
    }
    assert_eq!(Options::default().check(), Ok(()));
}

#[test]
fn what_cannot_be_read_is_named() {
    for (text, expected) in [
        (r"{", "not a message"),
        (r"[]", "not a message"),
        (r#"{"src":"0001","dst":"0002"}"#, "type"),
        (r#"{"src":"1","dst":"0002","type":"get"}"#, "four hexadecimal digits"),
        (r#"{"src":"0001","dst":"0002","type":"get","MID":"m"}"#, r#"get needs "key""#),
        (r#"{"src":"0001","dst":"0002","type":"put","MID":"m","key":"k"}"#, r#"put needs "value""#),
        (r#"{"src":"0001","dst":"0002","type":"get","key":"k"}"#, r#"get needs "MID""#),
        (r#"{"src":"0001","dst":"0002","type":"get","MID":"m","key":7}"#, "not a message"),
        (r#"{"src":"0001","dst":"0002","type":"vote","last":[1,1]}"#, r#"vote needs "term""#),
        (r#"{"src":"0001","dst":"0002","type":"vote","term":1,"last":[1,1]}"#, r#"vote needs "life""#),
        (
            r#"{"src":"0001","dst":"0002","type":"vote","term":1,"life":1,"applied":1,"last":[1,1]}"#,
            r#"vote needs "settled""#,
        ),
        (r#"{"src":"0001","dst":"0002","type":"vote","term":1,"life":4294967296,"last":[1,1]}"#, "not a message"),
        (r#"{"src":"0001","dst":"0002","type":"vote","term":9007199254740992,"last":[1,1]}"#, "beyond"),
        (r#"{"src":"0001","dst":"0002","type":"vote","term":-1,"last":[1,1]}"#, "not a message"),
        (r#"{"src":"0001","dst":"0002","type":"gossip"}"#, r#"unknown type "gossip""#),
    ] {
        let error = decode(text.as_bytes()).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn an_attempts_name_has_a_longest_length() {
    let get = |length: usize| {
        let mid = "m".repeat(length);
        json!({"src": "0015", "dst": "0000", "type": "get", "MID": mid, "key": "k"}).to_string()
    };
    assert!(decode(get(MAX_MID_BYTES).as_bytes()).is_ok());
    let error = decode(get(MAX_MID_BYTES + 1).as_bytes()).expect_err("too long");
    assert!(error.contains("257 bytes"), "{error}");
}

#[test]
fn a_hello_is_written_as_the_course_wants_it() {
    let mut datagram = Vec::new();
    encode_hello(&mut datagram, Id(4));
    let written: Value = serde_json::from_slice(&datagram).expect("JSON");
    let expected = json!({"src": "0004", "dst": "FFFF", "leader": "FFFF", "type": "hello"});
    assert_eq!(written, expected);
}

#[test]
fn every_ascii_byte_is_escaped_and_read_as_by_serde_json() {
    let places = (1..=24).flat_map(|length| (0..length).map(move |offset| (length, offset)));
    for ((length, offset), byte) in places.flat_map(|place| (0..0x80_u8).map(move |byte| (place, byte))) {
        let text: String = (0..length).map(|it| if it == offset { char::from(byte) } else { 'a' }).collect();
        let escaped = serde_json::to_string(&text).expect("JSON");

        let answer =
            Answer { client: Id(1), mid: "m".to_owned(), leader: Id(0), outcome: Outcome::Value(text.clone()) };
        let mut datagram = Vec::new();
        encode_answer(&mut datagram, Id(0), &answer);
        assert!(String::from_utf8_lossy(&datagram).contains(&escaped), "{text:?} must be written as {escaped}");

        for key in [escaped, format!("\"{text}\"")] {
            let get = format!(r#"{{"src":"0001","dst":"0000","leader":"0000","type":"get","MID":"m","key":{key}}}"#);
            let expected = serde_json::from_str(&key).ok().map(|key| {
                let request = Request { client: Id(1), mid: "m".to_owned(), operation: Operation::Get { key } };
                Incoming::Request { to: Id(0), request }
            });
            assert_eq!(decode(get.as_bytes()).ok(), expected, "{key:?}");
        }
    }
}

fn allocations(work: impl FnOnce()) -> u64 {
    allocation_counter::measure(work).count_total
}

#[test]
fn a_message_takes_no_memory_but_what_is_kept_of_it() {
    let put = json!({
        "src": "0020", "dst": "0000", "leader": "0000", "type": "put", "MID": "m", "key": "k", "value": "v",
    });
    let texts = 3;
    let append = append_with(vec![Entry {
        term: Term(1),
        payload: Payload::Command(Command::Put(Arc::new(Put {
            key: "k".to_owned(),
            value: "v".to_owned(),
            client: Id(0x20),
            mid: "m".to_owned(),
            answerer: Id(2),
        }))),
    }]);
    // Besides the strings, decoding an append allocates two vectors and one `Arc` for the put.
    let of_append = texts + 3;
    let answer =
        Answer { client: Id(0x20), mid: "m".to_owned(), leader: Id(0), outcome: Outcome::Value("v".to_owned()) };

    let put = put.to_string().into_bytes();
    assert_eq!(allocations(|| drop(decode(&put))), texts);
    let mut buffer = Vec::with_capacity(1_024);
    let written = allocations(|| encode_peer_message(&mut buffer, Id(0), Id(1), &append));
    assert_eq!(written, 0);
    assert_eq!(allocations(|| drop(decode(&buffer))), of_append);
    let written = allocations(|| encode_answer(&mut buffer, Id(0), &answer));
    assert_eq!(written, 0);
}

#[test]
fn a_key_without_a_value_is_refused() {
    let take_over = TakeOver { from: Id(2), by: Id(1), after: Index(1) };
    let entry = Entry { term: Term(1), payload: Payload::Command(Command::TakeOver(take_over)) };
    let mut datagram = Vec::new();
    encode_peer_message(&mut datagram, Id(1), Id(2), &append_with(vec![entry]));
    assert!(decode(&datagram).is_ok());
    let text = String::from_utf8(datagram).expect("JSON is text");
    let damaged = text.replace(r#""take_over":"#, r#""put":"take_over":"#);
    assert!(decode(damaged.as_bytes()).is_err(), "{damaged}");
}

const GET: &str = r#"{"src":"0015","dst":"0000","type":"get","MID":"m","key":"k"}"#;
const PUT: &str = r#"{"src":"0015","dst":"0000","type":"put","MID":"m","key":"k","value":"v"}"#;

/// For each type, a message with all keys that the type uses.
fn message_of_each_type() -> Vec<Map<String, Value>> {
    let between_replicas = [
        json!({
            "type": "append", "previous": [4, 2], "entries": [[5, "noop"]], "commit": 3, "response": true, "sent_ns": 9,
            "deferred": true, "in_doubt": true, "route": ["0003"], "receipts": [["0004", 8, {"matched": 7}]],
        }),
        json!({"type": "append_response", "commit": 3, "sent_ns": 9, "receipts": [["0001", 7, {"matched": 4}]]}),
        json!({
            "type": "snapshot", "last": [4, 2], "start": 0, "end": 1, "whole": [[1, 1]], "sent_ns": 9,
            "in_doubt": true, "text": "t",
        }),
        json!({"type": "snapshot_response", "last": [4, 2], "have": 1, "sent_ns": 9}),
        json!({"type": "pre_vote", "last": [4, 2], "suspicion": true}),
        json!({"type": "vote", "last": [4, 2], "suspicion": true}),
        json!({"type": "pre_vote_response", "last": [4, 2], "granted": true}),
        json!({"type": "vote_response", "last": [4, 2], "granted": true}),
        json!({"type": "timeout_now"}),
    ];
    let common = json!({
        "src": "0001", "dst": "0002", "leader": "0001", "term": 5, "life": 7, "applied": 3, "settled": 2, "forgotten": 4,
    });
    let keys = |value: &Value| value.as_object().expect("an object").clone();
    let between_replicas = between_replicas.iter().map(|own| keys(&common).into_iter().chain(keys(own)).collect());
    [GET, PUT].map(|text| serde_json::from_str(text).expect("JSON")).into_iter().chain(between_replicas).collect()
}

#[test]
fn keys_that_a_type_does_not_use_are_ignored_whatever_their_values() {
    let messages = message_of_each_type();
    let all_keys: BTreeSet<&str> = messages.iter().flat_map(Map::keys).map(String::as_str).chain(["new"]).collect();
    let deep = "[".repeat(1_000) + &"]".repeat(1_000);
    let values = ["null", "true", "7", "-1", "1.5", "1e999", r#""text""#, r#""\ud800""#, "[1]", r#"{"type":7}"#, &deep];
    for message in &messages {
        let text = json!(message).to_string();
        let expected = decode(text.as_bytes()).expect(&text);
        let inner = &text[1..text.len() - 1];
        for key in all_keys.iter().filter(|key| !message.contains_key(**key)) {
            for value in values {
                // The key is there twice: before `type`, and after it.
                let text = format!(r#"{{"{key}":{value},{inner},"{key}":{value}}}"#);
                assert_eq!(decode(text.as_bytes()).expect(&text), expected, "{text}");
            }
        }
    }
}

#[test]
fn a_wrong_or_repeated_value_of_a_used_key_is_refused() {
    for message in message_of_each_type() {
        for (key, value) in &message {
            let mut wrong = json!(message);
            wrong[key] = json!(1.5);
            let repeated = format!(r#"{{"{key}":{value},{}"#, &json!(message).to_string()[1..]);
            for text in [wrong.to_string(), repeated] {
                decode(text.as_bytes()).expect_err(&text);
            }
        }
    }
}

#[test]
fn only_an_object_is_a_message() {
    assert!(decode(format!(" \t\r\n{PUT}\n").as_bytes()).is_ok());
    let mut texts = ["", "null", "7", r#""put""#].map(str::to_owned).to_vec();
    texts.push(format!("[{PUT}]"));
    // Arrays with the values of a put, in any length that a struct of the decoder could have.
    for values in [r#""0015","0000","put""#, r#""0015","0000","FFFF","put","m","k","v""#] {
        texts.extend((0..40).map(|nulls| format!(" [{values}{}]", ",null".repeat(nulls))));
    }
    for text in texts {
        let error = decode(text.as_bytes()).expect_err(&text);
        assert_eq!(error, "not a message: expected a JSON object");
    }
}

#[test]
fn an_error_repeats_little_of_a_long_text() {
    for long in ["a".repeat(60_000), "😀".repeat(15_000), "\u{1b}".repeat(10_000)] {
        for message in message_of_each_type() {
            // These keys take any text.
            for key in message.keys().filter(|key| !["key", "value", "text"].contains(&key.as_str())) {
                for value in [json!(long), json!([long]), json!([[1, long]]), json!([["0001", 1, {&long: 1}]])] {
                    let mut wrong = json!(message);
                    wrong[key] = value;
                    let error = decode(wrong.to_string().as_bytes()).expect_err(key);
                    assert!(error.len() < 300, "{key}: {error}");
                }
            }
        }
    }
    let error = decode(PUT.replace("0015", &"a".repeat(60_000)).as_bytes()).expect_err("no ID");
    assert!(error.contains("a...a") && error.contains("expected four hexadecimal digits"), "{error}");
}

/// The limits on puts and appends rely on the sizes of datagrams, so the order of keys, the keys that are left out, and
/// the escapes are fixed.
#[test]
fn each_type_of_message_has_a_fixed_form() {
    for (kind, keys) in [
        ("append", r#","previous":[4,2],"commit":3,"response":false,"sent_ns":9,"entries":[]"#),
        (
            "append",
            concat!(
                r#","applied":3,"settled":2,"forgotten":1,"previous":[4,2],"commit":3,"response":true,"sent_ns":9,"#,
                r#""deferred":true,"in_doubt":true,"route":["0003","00AB"],"receipts":[["0004",8,{"matched":7}]],"#,
                r#""entries":[[5,"noop"],[5,{"take_over":{"from":"0003","by":"0001","after":2}}],"#,
                r#"[5,{"put":{"key":"é/😀","value":"\"\\\n\u001f","client":"001A","MID":"","answerer":"0003"}}]]"#,
            ),
        ),
        ("append_response", r#","applied":3,"settled":2,"commit":3,"sent_ns":9"#),
        (
            "append_response",
            r#","commit":3,"sent_ns":9,"receipts":[["0001",7,{"refused":{"previous":4,"hint":[3,1]}}]]"#,
        ),
        ("snapshot", r#","last":[4,2],"start":0,"end":1,"sent_ns":9,"text":"a\tb""#),
        ("snapshot", r#","last":[4,2],"start":1,"end":1,"whole":[[1,1],[3,2]],"sent_ns":9,"in_doubt":true,"text":"""#),
        ("snapshot_response", r#","last":[4,2],"have":1,"sent_ns":9"#),
        ("pre_vote", r#","last":[4,2],"suspicion":false"#),
        ("vote", r#","last":[4,2],"suspicion":true"#),
        ("pre_vote_response", r#","granted":false,"last":[4,2]"#),
        ("vote_response", r#","granted":true,"last":[4,2]"#),
        ("timeout_now", ""),
    ] {
        let text = format!(r#"{{"src":"0001","dst":"0002","leader":"FFFF","type":"{kind}","term":5,"life":7{keys}}}"#);
        let Ok(Incoming::Peer { from, to, peer_message }) = decode(text.as_bytes()) else {
            panic!("not a message between replicas: {text}");
        };
        let mut datagram = Vec::new();
        encode_peer_message(&mut datagram, from, to, &peer_message);
        assert_eq!(String::from_utf8_lossy(&datagram), text);
    }
}
