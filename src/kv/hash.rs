//! A string hash that is stable across replicas and builds. Also has map and set types keyed by such hashes.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

/// A set of values that are already hashes.
pub(super) type PrehashedSet = HashSet<u64, BuildHasherDefault<IdentityHasher>>;
/// A map whose keys are already hashes.
pub(super) type PrehashedMap<T> = HashMap<u64, T, BuildHasherDefault<IdentityHasher>>;

/// Hashes `text`. For a message ID, `seed` is the client's ID, so that equal message IDs of two clients hash
/// differently; for a key it is 0. The chance of any collision among a thousand strings is below 10^-13.
///
/// Each round mixes eight bytes into the hash: a multiplication spreads low bits upwards, and a shift spreads high bits
/// downwards.
pub(super) fn hash(seed: u16, text: &str) -> u64 {
    /// 2^64 divided by the golden ratio: an odd number without a regular bit pattern.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |hash: u64, word: u64| {
        let product = (hash ^ word).wrapping_mul(FACTOR);
        product ^ product >> 32
    };
    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let words = words.iter().chain([&last]);
    let start = mix(!u64::from(seed), text.len() as u64);
    words.fold(start, |hash, &word| mix(hash, u64::from_le_bytes(word)))
}

/// A hasher that returns its input, which is already a hash.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only numbers are hashed");
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes are stored on disk and sent to other replicas, so they must never change.
    #[test]
    fn numbers_stay_the_same() {
        let numbers = [(0, ""), (0, "k"), (7, "k"), (0, "a longer key, by far")].map(|(seed, text)| hash(seed, text));
        assert_eq!(
            numbers,
            [0x2a0a_6c02_af09_2f33, 0x5efa_df96_7934_f566, 0xfdbc_2b00_8d88_fc47, 0xdbd5_2160_2a2c_9157]
        );
    }

    #[test]
    fn texts_that_are_alike_have_different_numbers() {
        let mut all = PrehashedSet::default();
        for number in 0..100_000 {
            assert!(all.insert(hash(0, &format!("key {number:06} of many"))));
            assert!(all.insert(hash(1, &format!("{number}"))));
        }
        // A trailing zero byte must change the hash.
        assert!(all.insert(hash(2, "a")) && all.insert(hash(2, "a\0")));
    }
}
