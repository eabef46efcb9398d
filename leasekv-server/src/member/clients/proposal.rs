//! A *proposal* is a batch of client requests that the leader puts into one log entry.
//!
//! Only the writes are stored in the entry. The reads wait until the entry is applied, so that all requests run in the
//! order of their arrival.
//!
//! A short `SETRANGE` can create a long value, because Redis fills the gap before the offset with zeros. The sizes in
//! this module therefore include that *padding*.

use std::ops::Range;

use super::replies::Replies;
use super::request::Submitted;
use super::tracking::TriedRequest;
use crate::member::log::Batch;
use crate::redis::keyspace::padding_bytes;
use crate::redis::keyspace::waiting::BlockingRequest;
use crate::redis::transaction::word_count;
use crate::redis::{Args, Spec, pack, unpack};

/// An upper bound on the memory overhead of storing one argument of a write as a key or an element.
const ARGUMENT_OVERHEAD_BYTES: usize = 128;

/// The cost of a group of writes, in log space and memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// The encoded size of the writes, plus the padding that `SETRANGE` may add.
    pub bytes: usize,
    /// An upper bound on the memory that the writes add to the keyspace, as in [`Proposal::growth`].
    pub growth: usize,
    pub is_expensive: bool,
    /// Whether a write [may claim](Spec::may_claim) stream entries, which `growth` does not include.
    pub may_claim: bool,
}

impl Load {
    /// The load of one write whose encoding is `packed_bytes` long.
    #[cfg(test)]
    pub(crate) fn of_write(spec: &Spec, args: &[&[u8]], packed_bytes: usize) -> Load {
        Load::of_padded_write(spec, args, packed_bytes + padding_bytes(spec, args))
    }

    /// The load of one write. `bytes` is the length of its encoding, plus its padding.
    pub(crate) fn of_padded_write(spec: &Spec, args: &[&[u8]], bytes: usize) -> Load {
        Load {
            bytes,
            growth: bytes + word_count(spec, args) * ARGUMENT_OVERHEAD_BYTES,
            is_expensive: spec.class(args).needs_trial(),
            may_claim: spec.may_claim(args),
        }
    }
}

impl std::ops::Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        let (is_expensive, may_claim) = (self.is_expensive || other.is_expensive, self.may_claim || other.may_claim);
        Load { bytes: self.bytes + other.bytes, growth: self.growth + other.growth, is_expensive, may_claim }
    }
}

/// Requests that wait for the same log entry, in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub requests: Vec<Submitted>,
    /// The encoded arguments of all write requests. They are dropped when the entry is proposed.
    pub writes: Vec<u8>,
    /// The byte range of this proposal's writes in the log entry. They need not fill the entry. A
    /// [mark](crate::redis::marks), which is an internal record that changes no data, may precede them. Requests that
    /// other members have forwarded may follow.
    pub logged: Range<usize>,
    /// The arguments of all read requests, encoded one after the other.
    reads: Vec<u8>,
    /// The most padding, in bytes, that this proposal's `SETRANGE` commands can add by writing past the end of a value.
    pub padding_bytes: usize,
    /// An upper bound on the memory that the writes add to the keyspace, in bytes. The growth from an expensive
    /// request, such as a script, is unknown until its trial, and so is not included before that.
    pub growth: usize,
    /// Whether any of the requests is [expensive, or a flush](crate::redis::Class::needs_trial).
    pub is_expensive: bool,
    /// See [`Load::may_claim`].
    may_claim: bool,
    /// The replies, if the requests have run in a trial. They are sent once the trial's writes are committed and
    /// applied.
    pub tried: Option<TriedReplies>,
    /// If the trial was a [stall](super::given_up): how many of the unlogged parts come before its last request, and the
    /// entry that ends the outcome there. This is kept until the next turn.
    pub ending_without_last: Option<(usize, Batch)>,
}

/// The replies that a trial has prepared for the requests of one proposal.
#[derive(Debug, Default)]
pub(crate) struct TriedReplies {
    pub replies: Replies,
    /// The blocking requests, each with the reply that it gets unless it has to wait for data. These replies can be
    /// sent after all those in `replies`. Order matters only within a connection, and the server submits no further
    /// request of a connection until its blocking request is answered.
    pub blocking: Vec<(Submitted, BlockingRequest, Vec<u8>)>,
    /// The requests that matter to `CLIENT TRACKING` or `MONITOR`.
    pub observed: Vec<TriedRequest>,
    /// The memory of `blocking` and `observed`.
    pub other_bytes: usize,
}

impl Proposal {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The encoded size of the requests, plus the padding that `SETRANGE` may add.
    pub(crate) fn bytes(&self) -> usize {
        self.writes.len() + self.reads.len() + self.padding_bytes
    }

    /// The memory that a logged proposal keeps beside its entries.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.reads.len() + self.tried.as_ref().map_or(0, |tried| tried.replies.bytes() + tried.other_bytes)
    }

    pub(crate) fn load(&self) -> Load {
        Load { bytes: self.bytes(), growth: self.growth, is_expensive: self.is_expensive, may_claim: self.may_claim }
    }

    pub(crate) fn add(&mut self, request: Submitted, args: &[&[u8]]) {
        let before = self.bytes();
        self.padding_bytes += padding_bytes(request.spec, args);
        pack(args, if request.is_write() { &mut self.writes } else { &mut self.reads });
        if request.is_write() {
            self.growth += self.bytes() - before + word_count(request.spec, args) * ARGUMENT_OVERHEAD_BYTES;
            self.may_claim |= request.spec.may_claim(args);
        }
        self.is_expensive |= request.class.needs_trial();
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
        let parts = |load: Load| (load.bytes, load.growth, load.is_expensive);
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
    fn a_short_transaction_may_grow_the_keys_as_much_as_its_commands() {
        let (command, mut packed) = (words("sadd k a b c d e f"), Vec::new());
        pack(&command, &mut packed);
        let alone = Load::of_write(Submitted::of(1, &command).spec, &command, packed.len());
        let short = Load::of_write(&crate::redis::transaction::SHORT_EXEC, &[b"!exec", &packed], packed.len());
        assert!(short.growth >= alone.growth && !short.is_expensive);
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
