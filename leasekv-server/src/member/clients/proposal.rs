//! A proposal: the requests that share one log entry, or one outcome of several entries.

use std::ops::Range;

use super::replies::Replies;
use super::request::Submitted;
use super::tracking::Tried;
use crate::redis::keyspace::padding_bytes;
use crate::redis::keyspace::waiting::BlockingRequest;
use crate::redis::{Args, Spec, pack, unpack};

/// An upper bound on the memory that one word of a write takes as a key or an element, besides its own bytes.
const BYTES_PER_WORD: usize = 128;

/// What writes ask of the log and the keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// Their size, with the padding that they ask for.
    pub bytes: usize,
    /// As in [`Proposal::growth`].
    pub growth: usize,
    pub is_costly: bool,
}

impl Load {
    /// The load of one write, whose encoding has `packed_bytes`.
    pub(crate) fn of_write(spec: &Spec, args: &[&[u8]], packed_bytes: usize) -> Load {
        Load::of_padded_write(spec, args, packed_bytes + padding_bytes(spec, args))
    }

    pub(crate) fn of_padded_write(spec: &Spec, args: &[&[u8]], bytes: usize) -> Load {
        Load { bytes, growth: bytes + args.len() * BYTES_PER_WORD, is_costly: spec.is_costly(args) }
    }
}

impl std::ops::Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        let is_costly = self.is_costly || other.is_costly;
        Load { bytes: self.bytes + other.bytes, growth: self.growth + other.growth, is_costly }
    }
}

/// Requests that wait for the same log entry, in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub requests: Vec<Submitted>,
    /// The encoded arguments of all write requests. They are dropped when the entry is proposed.
    pub writes: Vec<u8>,
    /// Where they are among the entry's writes. A mark may precede them there, and forwarded requests may follow.
    pub logged: Range<usize>,
    /// The arguments of all read requests, encoded one after the other.
    reads: Vec<u8>,
    /// The most padding, in bytes, that this proposal's `SETRANGE` commands can add by writing past the end of a value.
    pub gap_bytes: usize,
    /// The most memory that the writes add to the keys, in bytes. It does not cover costly requests before their trial.
    pub growth: usize,
    /// Whether a request is [costly](crate::redis::Spec::is_costly).
    pub is_costly: bool,
    /// The replies, if a trial has run the requests. They are sent once the outcome is applied.
    pub tried: Option<TriedReplies>,
}

#[derive(Debug, Default)]
pub(crate) struct TriedReplies {
    pub replies: Replies,
    /// The blocking requests, each with the reply that it gets unless it has to wait. A connection sends nothing behind
    /// such a request, so these can be handled last.
    pub blocking: Vec<(Submitted, BlockingRequest, Vec<u8>)>,
    /// The requests that are tracked or monitored.
    pub observed: Vec<Tried>,
}

impl Proposal {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The size of the requests, with the padding that they ask for.
    pub(crate) fn bytes(&self) -> usize {
        self.writes.len() + self.reads.len() + self.gap_bytes
    }

    pub(crate) fn load(&self) -> Load {
        Load { bytes: self.bytes(), growth: self.growth, is_costly: self.is_costly }
    }

    pub(crate) fn add(&mut self, request: Submitted, args: &[&[u8]]) {
        let before = self.bytes();
        self.gap_bytes += padding_bytes(request.spec, args);
        match request.is_write() {
            true => {
                pack(args, &mut self.writes);
                self.growth += self.bytes() - before + args.len() * BYTES_PER_WORD;
            }
            false => pack(args, &mut self.reads),
        }
        self.is_costly |= request.spec.is_costly(args);
        self.requests.push(request);
    }

    /// Keeps the first `count` requests of a proposal that is not logged yet, and returns the others.
    pub(crate) fn split_off(&mut self, count: usize) -> Proposal {
        let mut halves = [Proposal::default(), Proposal::default()];
        if count < self.requests.len() {
            for (number, (request, args)) in self.each(&self.writes).enumerate() {
                halves[usize::from(number >= count)].add(request.clone(), &args);
            }
            std::mem::swap(self, &mut halves[0]);
        }
        let [_, others] = halves;
        others
    }

    /// Returns each request with its arguments, in order. Pass the encoded write requests as `writes`: take them from
    /// the log entry if the proposal is logged, and from `self.writes` otherwise.
    pub(crate) fn each<'g>(&'g self, mut writes: &'g [u8]) -> impl Iterator<Item = (&'g Submitted, Args<'g>)> {
        let mut reads = &*self.reads;
        self.requests.iter().map(move |request| {
            let from = match request.is_write() {
                true => &mut writes,
                false => &mut reads,
            };
            (request, next(from))
        })
    }

    /// Returns each read with its arguments, in order.
    pub(crate) fn each_read(&self) -> impl Iterator<Item = (&Submitted, Args<'_>)> {
        let mut rest = &*self.reads;
        let reads = self.requests.iter().filter(|request| !request.is_write());
        reads.map(move |request| (request, next(&mut rest)))
    }
}

/// Decodes one request's arguments from the start of `rest`, and advances `rest` past them.
fn next<'g>(rest: &mut &'g [u8]) -> Args<'g> {
    let (args, after) = unpack(rest).expect("this process packed the request");
    *rest = after;
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    fn proposal(lines: &[&str]) -> Proposal {
        let mut proposal = Proposal::default();
        lines.iter().for_each(|line| proposal.add(Submitted::of(1, &words(line)), &words(line)));
        proposal
    }

    #[test]
    fn a_write_has_the_same_load_on_both_paths_and_a_read_adds_no_growth() {
        let parts = |load: Load| (load.bytes, load.growth, load.is_costly);
        let (mut lines, mut sum) = (Vec::new(), Load::default());
        for (line, bytes, expected) in [
            ("set k v", 9, (9, 9 + 3 * 128, false)),
            ("copy a b", 10, (10, 10 + 3 * 128, true)),
            ("setrange k 1000 v", 19, (1_019, 1_019 + 4 * 128, false)),
        ] {
            let load = Load::of_write(Submitted::of(1, &words(line)).spec, &words(line), bytes);
            lines.push(line);
            sum = sum + load;
            assert_eq!((parts(load), parts(proposal(&lines).load())), (expected, parts(sum)), "{line}");
        }
        assert_eq!(parts(proposal(&["get k"]).load()), (7, 0, false));
    }

    #[test]
    fn a_split_keeps_each_request_with_its_words() {
        let lines = ["set a 1", "get b", "set c 1", "get d"];
        let keys = |it: &Proposal| Vec::from_iter(it.each(&it.writes).map(|(_, args)| args[1][0]));
        for count in 0..=lines.len() {
            let mut first = proposal(&lines);
            let second = first.split_off(count);
            assert_eq!((&keys(&first)[..], &keys(&second)[..]), b"abcd".split_at(count));
        }
    }
}
