//! Checks that our parser splits random, request-like input into the same requests as a real Redis does.
//!
//! The input consists of `ECHO` and unknown commands. Redis quotes their arguments in its replies, so the replies show
//! how Redis has parsed the input.

use leasekv_server::redis::{Limits, Parser, Protocol, Reply, look_up};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::server::{Redis, encode_request};

const STREAMS: u64 = 2000;

/// The words from which random requests are built. The only real command is `ECHO`, so no request changes any state.
const WORDS: [&[u8]; 12] =
    [b"zqxj", b"ECHO", b"a", b"", b"\0", b"a\0b", b"\r\n", b"'", b"\"x\"", b"*1\r\n", b"$0", b"echo"];
const LINES: [&[u8]; 14] = [
    b"zqxj a b\r\n",
    b"echo 'a b'\n",
    b"echo \"\\x41\\n\\\"\\q\"\r\n",
    b"echo 'it\\'s'\r\n",
    b"zqxj \"a\"b\r\n",
    b"echo \"\r\n",
    b"\r\n",
    b"  \t \n",
    b"echo a\0b\n",
    b"zqxj a'b c'd\n",
    b"zqxj a\x0bb \x0cc\n",
    b"*0\r\n",
    b"*-1\r\n",
    b"*01\r\n",
];
const PIECES: [&[u8]; 16] =
    [b"\r", b"\n", b"\r\n", b"*", b"$", b"-", b"+", b" ", b"0", b"3", b"\0", b"\"", b"'", b"\\", b"x", b"\xff"];

fn stream(rng: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let mut stream = Vec::new();
    for _ in 0..rng.random_range(1..6) {
        if rng.random_bool(0.4) {
            stream.extend_from_slice(LINES.choose(rng).expect("one"));
            continue;
        }
        let args: Vec<&[u8]> = (0..rng.random_range(1..5)).map(|_| *WORDS.choose(rng).expect("one")).collect();
        encode_request(&args, &mut stream);
    }
    for _ in 0..rng.random_range(0..4) {
        let at = rng.random_range(0..stream.len());
        let end = (at + rng.random_range(0..3)).min(stream.len());
        let piece = PIECES.choose(rng).expect("one");
        stream.splice(at..end, piece.iter().copied());
        if stream.is_empty() {
            break;
        }
    }
    stream
}

/// Parses a stream that arrives in random pieces, and returns the replies.
fn answers(stream: &[u8], rng: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let (mut parser, mut answers) = (Parser::new(), Vec::new());
    let mut reply = Reply::new(Protocol::Resp2, &mut answers);
    let (mut at, mut received) = (0, 0);
    while received < stream.len() {
        received = (received + rng.random_range(1..40)).min(stream.len());
        loop {
            match parser.next(&stream[..received], &mut at, &Limits::default()) {
                Ok(Some(args)) => match look_up(&args) {
                    Ok(spec) => {
                        assert_eq!(spec.name, "echo", "no other one is there");
                        reply.bulk(args[1]);
                    }
                    Err(error) => reply.error(&error),
                },
                Ok(None) => break,
                Err(error) => {
                    reply.error(&error);
                    return answers;
                }
            }
        }
    }
    answers
}

pub(crate) fn compare() {
    let redis = Redis::start();
    let mut refused = 0;
    for seed in 0..STREAMS {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let stream = stream(&mut rng);
        let ours = String::from_utf8_lossy(&answers(&stream, &mut rng)).into_owned();
        let theirs = String::from_utf8_lossy(&redis.answers(&stream)).into_owned();
        let shown = String::from_utf8_lossy(&stream);
        assert_eq!(ours, theirs, "seed {seed}, Redis on the right: {shown:?}");
        refused += u64::from(ours.contains("Protocol error"));
    }
    assert!((STREAMS / 10..STREAMS / 10 * 9).contains(&refused), "{refused}");
}
