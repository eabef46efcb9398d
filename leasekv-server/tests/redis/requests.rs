//! Compares our request parser with the `redis-protocol` crate, on input that arrives in two pieces.

use leasekv_server::redis::{Keyspace, Kind, Limits, Parser, Protocol, Reply, look_up};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use super::server::encode_request;

const STREAMS: u64 = 300;

/// Parses `stream` with the `redis-protocol` crate. Returns the complete requests and the number of bytes consumed.
fn expected(stream: &[u8]) -> (Vec<Vec<Vec<u8>>>, usize) {
    let (mut requests, mut at) = (Vec::new(), 0);
    while let Some((frame, bytes)) = decode(&stream[at..]).expect("no error") {
        let OwnedFrame::Array(args) = frame else {
            panic!("no array: {frame:?}");
        };
        let args = args.into_iter().map(|arg| match arg {
            OwnedFrame::BulkString(arg) => arg,
            other => panic!("no argument: {other:?}"),
        });
        requests.push(args.collect());
        at += bytes;
    }
    (requests, at)
}

/// Checks that a read of a small value allocates no memory, except for the buffer of the reply.
pub(crate) fn get_without_allocating() {
    let mut keyspace = Keyspace::new(0);
    let mut answer = Vec::with_capacity(1000);
    let mut parser = Parser::new();
    let mut run = |request: &[u8]| {
        let args = parser.next(request, &mut 0, &Limits::default());
        let args = args.expect("no error").expect("a request");
        let spec = look_up(&args).expect("a command");
        let mut reply = Reply::new(Protocol::Resp2, &mut answer);
        match spec.kind {
            Kind::Read => keyspace.read(spec, &args, 0, &mut reply),
            _ => keyspace.write(spec, &args, &mut reply),
        }
    };
    run(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2\r\nbc\r\n");
    let get = || run(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n");
    let counted = allocation_counter::measure(get);
    assert_eq!(counted.count_total, 0);
    assert_eq!(answer, b"+OK\r\n$2\r\nbc\r\n");
}

pub(crate) fn compare_with_crate() {
    for seed in 0..STREAMS {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut stream = Vec::new();
        for _ in 0..rng.random_range(1..4) {
            let args: Vec<Vec<u8>> = (0..rng.random_range(1..6))
                .map(|_| {
                    let bytes = rng.random_range(0..12);
                    (0..bytes).map(|_| *b"\r\n$*0a\0\xff".get(rng.random_range(0..8_usize)).expect("one")).collect()
                })
                .collect();
            encode_request(&args, &mut stream);
        }
        for cut in 0..=stream.len() {
            let (whole, rest) = expected(&stream[..cut]);
            let mut parser = Parser::new();
            let (mut found, mut at) = (Vec::new(), 0);
            let mut next = |input: &[u8], found: &mut Vec<Vec<Vec<u8>>>| {
                let args = parser.next(input, &mut at, &Limits::default()).expect("no error");
                let is_any = args.is_some();
                found.extend(args.map(|args| args.iter().map(|arg| arg.to_vec()).collect()));
                (is_any, at)
            };
            while next(&stream[..cut], &mut found).0 {}
            assert_eq!(found, whole, "seed {seed}, cut at {cut}");
            assert_eq!(next(&stream[..cut], &mut found).1, rest, "seed {seed}, cut at {cut}");
            // The second piece of the stream arrives.
            while next(&stream, &mut found).0 {}
            assert_eq!((found, at), expected(&stream), "seed {seed}, cut at {cut}");
        }
    }
}
