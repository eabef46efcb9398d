//! Measures pipelines of commands that add elements to hashes, sorted sets, lists and sets.
//!
//! Each request adds an element to one of 100 collections. The elements are all different, because Redis may skip the
//! disk write for a duplicate. The collections keep growing, so each measurement starts with fresh servers.

use std::time::Duration;

use crate::codec::{Answer, Codec, VALUE};
use crate::load::{Load, Measurement, Until};
use crate::resp::Resp;
use crate::systems::{Kind, System};
use crate::table::Table;
use crate::{ROUNDS, figures};

/// The number of distinct elements that the benchmark can add: as many as [`crate::codec::key`] can generate.
const ELEMENTS: u64 = 1_000_000_000_000;

/// The type of collection that the benchmark adds elements to.
#[derive(Clone, Copy)]
enum Add {
    Hash,
    SortedSet,
    List,
    Set,
}

impl Codec for Add {
    fn open(&mut self, _: &mut Vec<u8>) {}

    fn put(&mut self, element: &[u8], to: &mut Vec<u8>) {
        let (key, score) = (&element[14..], &element[8..14]);
        let (command, arguments): (&[u8], &[&[u8]]) = match self {
            Add::Hash => (b"*4\r\n$4\r\nHSET", &[b"$2", key, b"$16", element, b"$256", &VALUE]),
            Add::SortedSet => (b"*4\r\n$4\r\nZADD", &[b"$2", key, b"$6", score, b"$16", element]),
            Add::List => (b"*3\r\n$5\r\nLPUSH", &[b"$2", key, b"$256", &VALUE]),
            Add::Set => (b"*3\r\n$4\r\nSADD", &[b"$2", key, b"$16", element]),
        };
        for line in [command].iter().chain(arguments) {
            to.extend_from_slice(line);
            to.extend_from_slice(b"\r\n");
        }
    }

    fn get(&mut self, _: &[u8], _: &mut Vec<u8>) {
        unreachable!("the load only writes");
    }

    fn parse_answer(&mut self, input: &[u8], output: &mut Vec<u8>) -> (usize, Option<Answer>) {
        Resp.parse_answer(input, output)
    }
}

pub(crate) fn measure(duration: Duration, table: &mut Table) {
    let load = Load { is_put: true, connections: 64, pipeline: 16, keys: ELEMENTS, until: Until::Elapsed(duration) };
    for (name, add) in [("HSET", Add::Hash), ("ZADD", Add::SortedSet), ("LPUSH", Add::List), ("SADD", Add::Set)] {
        let mut rounds = vec![(Kind::Leasekv, Vec::new()), (Kind::RedisSynced, Vec::new())];
        rounds.retain(|(kind, _)| kind.is_installed());
        for _ in 0..ROUNDS {
            for (kind, measured) in &mut rounds {
                measured.push(System::start(*kind).load_with(&load, || Box::new(add)));
            }
        }
        let medians = rounds.iter().map(|(kind, all)| (*kind, Measurement::median(all)));
        let all: Vec<_> = medians.collect();
        let what = format!("{name}/s, 64 connections, pipelines of 16");
        let rates = figures(&all, |it| it.per_second);
        table.ratio_at_least(&what, &rates, &[(Kind::RedisSynced, 0.5)]);
        table.plain("  p99 of a pipeline, ms", &figures(&all, |it| it.p99_ms));
        table.plain("  processor time a command, µs", &figures(&all, |it| it.cpu_us));
    }
}
