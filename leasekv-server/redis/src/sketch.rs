//! A HyperLogLog sketch in Redis' format, which estimates the number of different elements that were added to it.
//!
//! An element's hash selects one of 16,384 registers and a *rank*. Each register keeps the highest rank that it has seen.
//! The sketch is a string: `HYLL`, a byte for the encoding, three unused bytes, a cached estimate, and the registers.
//!
//! - The *dense* encoding has six bits for each register, the least significant first.
//! - The *sparse* encoding has runs of equal registers: `00nnnnnn` or `01nnnnnn nnnnnnnn` for n + 1 zeros, and `1rrrrrnn`
//!   for n + 1 registers with rank r + 1.
//!
//! The same additions give the same bytes as in Redis. The string comes from a client, so it may be corrupt.

use std::borrow::Cow;
use std::ops::Range;

use super::errors::Error;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest rank of an element. A corrupt dense sketch can have ranks up to 63.
const MAX_RANK: usize = 65 - INDEX_BITS as usize;

const HEADER_BYTES: usize = 16;
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The position of the cached estimate, which is in little-endian order. It is negative if it is outdated.
const CACHE_AT: usize = 8;
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;

/// A sparse sketch becomes dense instead of growing beyond this. It is Redis' default for `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;
const MAX_SPARSE_RANK: u8 = 32;
/// The most registers in a run whose rank is not 0.
const MAX_RUN_LEN: usize = 4;

const CORRUPT: Error = Error::constant("INVALIDOBJ Corrupted HLL object detected");

/// The ranks of all registers.
pub(super) struct Registers([u8; REGISTERS]);

impl Default for Registers {
    fn default() -> Registers {
        Registers([0; REGISTERS])
    }
}

impl Registers {
    pub(super) fn estimate(&self) -> i64 {
        estimate(self.0.as_chunks().0.iter().copied())
    }
}

/// Estimates the number of elements from all ranks, by the method of Otmar Ertl's "New cardinality estimation algorithms
/// for HyperLogLog sketches". It uses only operations that all processors round alike.
fn estimate(ranks: impl Iterator<Item = [u8; 4]>) -> i64 {
    // Neighbours often have the same rank. With separate counters, they do not wait for each other.
    let mut counts = [[0_u32; 4]; 64];
    for group in ranks {
        (0..4).for_each(|lane| counts[usize::from(group[lane])][lane] += 1);
    }
    let (counts, all) = (counts.map(|lanes| f64::from(lanes.iter().sum::<u32>())), REGISTERS as f64);
    let highest = all * tau((all - counts[MAX_RANK]) / all);
    let ranked = counts[1..MAX_RANK].iter().rev().fold(highest, |sum, count| (sum + count) * 0.5);
    let alpha = std::f64::consts::LOG2_E / 2.0;
    (alpha * all * all / (ranked + all * sigma(counts[0] / all))).round() as i64
}

/// The correction for empty registers, whose share is `x`.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (x, 1.0);
    loop {
        x *= x;
        let next = sum + x * weight;
        if next == sum {
            return sum;
        }
        (sum, weight) = (next, weight * 2.0);
    }
}

/// The correction for registers with the highest rank, whose share is `1 - x`.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - x, 0.5);
    loop {
        x = x.sqrt();
        let next = sum - (1.0 - x) * (1.0 - x) * weight;
        if next == sum {
            return sum / 3.0;
        }
        (sum, weight) = (next, weight * 0.5);
    }
}

/// MurmurHash64A with Redis' seed.
fn hash(element: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |number: u64| number ^ number >> 47;
    let (words, rest) = element.as_chunks();
    let mut hash = 0xadc8_3b19 ^ (element.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

fn register_and_rank(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    let rank = ((hash >> INDEX_BITS).trailing_zeros() + 1).min(MAX_RANK as u32);
    ((hash % REGISTERS as u64) as usize, rank as u8)
}

/// Whether adding this element makes even an empty sketch dense.
pub(super) fn needs_dense(element: &[u8]) -> bool {
    register_and_rank(element).1 > MAX_SPARSE_RANK
}

/// Consecutive registers with the same rank.
#[derive(Clone, Copy, Debug)]
struct Run {
    rank: u8,
    len: usize,
}

impl Run {
    /// Decodes the run at position `at` of a sparse sketch, and returns it with the position of the next one.
    fn decode(sketch: &[u8], at: usize) -> Option<(Run, usize)> {
        let first = *sketch.get(at)?;
        let low_bits = usize::from(first & 0x3f);
        Some(match first >> 6 {
            0 => (Run { rank: 0, len: low_bits + 1 }, at + 1),
            1 => (Run { rank: 0, len: (low_bits << 8 | usize::from(*sketch.get(at + 1)?)) + 1 }, at + 2),
            _ => (Run { rank: (first >> 2 & 0x1f) + 1, len: low_bits % 4 + 1 }, at + 1),
        })
    }

    fn encode(self, to: &mut Vec<u8>) {
        match (self.rank, self.len) {
            (_, 0) => {}
            (0, len @ ..=64) => to.push(len as u8 - 1),
            (0, len) => to.extend((0x4000 | (len as u16 - 1)).to_be_bytes()),
            (rank, len) => to.push(0x80 | (rank - 1) << 2 | (len as u8 - 1)),
        }
    }
}

/// Locates a dense register. Three bytes hold four registers: returns those bytes, and the register's shift in them.
fn dense_place(register: usize) -> (Range<usize>, usize) {
    let start = HEADER_BYTES + register / 4 * 3;
    (start..start + 3, register % 4 * 6)
}

fn dense_group(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0])
}

/// A sketch with a valid header. Its bytes are copied when they first change.
#[derive(Debug)]
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    pub(super) fn empty() -> Sketch<'a> {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[..ENCODING_AT].copy_from_slice(b"HYLL");
        bytes[ENCODING_AT] = SPARSE;
        Run { rank: 0, len: REGISTERS }.encode(&mut bytes);
        Sketch(bytes.into())
    }

    pub(super) fn parse(bytes: &'a [u8]) -> Result<Sketch<'a>, Error> {
        match (bytes.strip_prefix(b"HYLL").and_then(<[u8]>::first), bytes.len()) {
            (Some(&SPARSE), len) if len > HEADER_BYTES + 2 * REGISTERS => Err(CORRUPT),
            (Some(&DENSE), DENSE_BYTES) | (Some(&SPARSE), HEADER_BYTES..) => Ok(Sketch(bytes.into())),
            _ => Err(Error::constant("WRONGTYPE Key is not a valid HyperLogLog string value.")),
        }
    }

    /// Returns the string to store after a change. Its cached estimate is marked as outdated.
    pub(super) fn into_changed(self) -> Vec<u8> {
        let mut bytes = self.0.into_owned();
        bytes[HEADER_BYTES - 1] |= 0x80;
        bytes
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    /// The most bytes that adding an element visits.
    pub(super) fn bytes_per_addition(&self) -> usize {
        if self.is_dense() { 1 } else { self.0.len() }
    }

    pub(super) fn estimate(&self) -> Result<i64, Error> {
        let cached = self.0[CACHE_AT..].first_chunk().map(|bytes| i64::from_le_bytes(*bytes));
        if let Some(estimate @ 0..) = cached {
            return Ok(estimate);
        }
        if self.is_dense() {
            let groups = self.0[HEADER_BYTES..].as_chunks::<3>().0.iter().map(|bytes| dense_group(bytes));
            return Ok(estimate(groups.map(|group| [0, 6, 12, 18].map(|shift| (group >> shift & 0x3f) as u8))));
        }
        let mut registers = Registers::default();
        self.merge_into(&mut registers)?;
        Ok(registers.estimate())
    }

    /// Raises each of `registers` to this sketch's rank.
    pub(super) fn merge_into(&self, Registers(ranks): &mut Registers) -> Result<(), Error> {
        if self.is_dense() {
            for (ranks, bytes) in ranks.as_chunks_mut::<4>().0.iter_mut().zip(self.0[HEADER_BYTES..].as_chunks::<3>().0)
            {
                let group = dense_group(bytes);
                for (rank, shift) in ranks.iter_mut().zip([0, 6, 12, 18]) {
                    *rank = u8::max(*rank, (group >> shift & 0x3f) as u8);
                }
            }
            return Ok(());
        }
        let (mut at, mut rest) = (HEADER_BYTES, &mut ranks[..]);
        while !rest.is_empty() {
            let (run, next) = Run::decode(&self.0, at).ok_or(CORRUPT)?;
            let ranks = rest.split_off_mut(..run.len).ok_or(CORRUPT)?;
            if run.rank > 0 {
                ranks.iter_mut().for_each(|rank| *rank = run.rank.max(*rank));
            }
            at = next;
        }
        if at == self.0.len() { Ok(()) } else { Err(CORRUPT) }
    }

    /// Raises each register to its rank in `registers`.
    pub(super) fn merge(&mut self, registers: &Registers) -> Result<(), Error> {
        let mut ranked = registers.0.iter().enumerate().filter(|(_, rank)| **rank > 0);
        ranked.try_for_each(|(register, rank)| self.raise(register, *rank).map(drop))
    }

    /// Adds an element, and returns whether the sketch has changed.
    pub(super) fn add(&mut self, element: &[u8]) -> Result<bool, Error> {
        let (register, rank) = register_and_rank(element);
        self.raise(register, rank)
    }

    pub(super) fn make_dense(&mut self) -> Result<(), Error> {
        if self.is_dense() {
            return Ok(());
        }
        let mut registers = Registers::default();
        self.merge_into(&mut registers)?;
        let bytes = self.0.to_mut();
        bytes.truncate(HEADER_BYTES);
        bytes.resize(DENSE_BYTES, 0);
        bytes[ENCODING_AT] = DENSE;
        self.merge(&registers)
    }

    /// Sets a register to `rank` if that is higher than its present one, and returns whether it is.
    fn raise(&mut self, register: usize, rank: u8) -> Result<bool, Error> {
        if !self.is_dense()
            && rank <= MAX_SPARSE_RANK
            && let Some(is_raised) = self.raise_sparse(register, rank)?
        {
            return Ok(is_raised);
        }
        self.make_dense()?;
        let (place, shift) = dense_place(register);
        let (group, rank) = (dense_group(&self.0[place.clone()]), u32::from(rank));
        let is_higher = rank > (group >> shift & 0x3f);
        if is_higher {
            let group = group & !(0x3f << shift) | rank << shift;
            self.0.to_mut()[place].copy_from_slice(&group.to_le_bytes()[..3]);
        }
        Ok(is_higher)
    }

    /// Like [`raise`](Self::raise). Returns `None`, and changes nothing, if the sketch would become too long.
    fn raise_sparse(&mut self, register: usize, rank: u8) -> Result<Option<bool>, Error> {
        let bytes = &*self.0;
        let (mut previous, mut at, mut before) = (HEADER_BYTES, HEADER_BYTES, register);
        let (run, next) = loop {
            let (run, next) = Run::decode(bytes, at).ok_or(CORRUPT)?;
            if before < run.len {
                break (run, next);
            }
            (previous, at, before) = (at, next, before - run.len);
        };
        if run.rank >= rank {
            return Ok(Some(false));
        }
        let mut pieces = Vec::new();
        for piece in [Run { len: before, ..run }, Run { rank, len: 1 }, Run { len: run.len - before - 1, ..run }] {
            piece.encode(&mut pieces);
        }
        let new_len = bytes.len() - (next - at) + pieces.len();
        if new_len > bytes.len().max(MAX_SPARSE_BYTES) {
            return Ok(None);
        }
        self.0.to_mut().splice(at..next, pieces);
        self.join_runs(previous);
        Ok(Some(true))
    }

    /// Joins neighbouring runs of the same rank, from position `at` on. Like Redis, it makes five attempts, which covers
    /// the pieces of a split run and their neighbours.
    fn join_runs(&mut self, mut at: usize) {
        for _ in 0..5 {
            let Some((run, next)) = Run::decode(&self.0, at) else {
                return;
            };
            match Run::decode(&self.0, next) {
                Some((other, end)) if run.rank > 0 && run.rank == other.rank && run.len + other.len <= MAX_RUN_LEN => {
                    let mut joined = Vec::new();
                    Run { len: run.len + other.len, ..run }.encode(&mut joined);
                    self.0.to_mut().splice(at..end, joined);
                }
                _ => at = next,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn sketch_of(elements: Range<u32>) -> Sketch<'static> {
        let mut sketch = Sketch::empty();
        for element in elements {
            sketch.add(&element.to_le_bytes()).expect("a valid sketch");
        }
        Sketch(sketch.into_changed().into())
    }

    #[test]
    fn estimates_are_close_in_both_encodings() {
        for count in [0, 1, 100, 1000, 100_000] {
            let sketch = sketch_of(0..count);
            assert_eq!(sketch.is_dense(), count > 1000);
            let estimate = sketch.estimate().expect("a valid sketch");
            assert!(estimate.abs_diff(count.into()) <= u64::from(count / 40), "{estimate} for {count}");
        }
    }

    #[test]
    fn a_rank_beyond_the_sparse_encoding_makes_a_sketch_dense() {
        let mut sketch = sketch_of(0..10);
        assert_eq!(sketch.raise(REGISTERS - 1, MAX_SPARSE_RANK + 1), Ok(true));
        assert_eq!((sketch.0.len(), sketch.estimate()), (DENSE_BYTES, Ok(11)));
    }

    #[test]
    fn damaged_sketches_give_errors_or_numbers() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut full = sketch_of(0..1);
        full.make_dense().expect("a valid sketch");
        full.0.to_mut()[HEADER_BYTES..].fill(u8::MAX);
        for whole in [sketch_of(0..3), sketch_of(0..300), full] {
            for _ in 0..100 {
                let mut bytes = whole.0.to_vec();
                let at = rng.random_range(0..bytes.len());
                match rng.random_range(0..3) {
                    0 => bytes.truncate(at),
                    1 => bytes.insert(at, rng.random()),
                    _ => bytes[at] = rng.random(),
                }
                if let Ok(mut sketch) = Sketch::parse(&bytes) {
                    let _ = sketch.add(&at.to_le_bytes());
                    assert!(sketch.estimate().unwrap_or(0) >= 0);
                    let _ = sketch.make_dense();
                }
            }
        }
    }
}
