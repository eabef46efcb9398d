//! Parses the user's choice of seeds for a series of runs: a count, a range, or a list.

use std::ops::Range;

use rayon::prelude::*;

pub(crate) const MAX_SEEDS: u64 = 10_000_000;

/// The seeds that the user has selected, as non-overlapping ranges in command-line order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seeds(Vec<Range<u64>>);

impl Seeds {
    /// Reads `N` (all seeds below N), `A..B` (without B), or a list of seeds and ranges such as `3,17,40..50`.
    ///
    /// # Errors
    ///
    /// A description of what is expected.
    pub(crate) fn parse(text: &str) -> Result<Seeds, String> {
        let parts: Option<Vec<Range<u64>>> = match text.parse() {
            Ok(count) => Some(std::iter::once(0..count).collect()),
            Err(_) => text.trim_end_matches(',').split(',').map(|part| parse_part(part.trim())).collect(),
        };
        let seeds = Seeds(parts.unwrap_or_default());
        if !(1..=MAX_SEEDS).contains(&seeds.count()) || seeds.0.iter().any(Range::is_empty) {
            return Err(format!(
                "expected a number N, a range A..B or a list such as 3,17,42, with 1 to {MAX_SEEDS} seeds"
            ));
        }
        let mut sorted: Vec<&Range<u64>> = seeds.0.iter().collect();
        sorted.sort_by_key(|range| range.start);
        match sorted.windows(2).find(|pair| pair[1].start < pair[0].end) {
            Some(pair) => Err(format!("the seed {} occurs twice", pair[1].start)),
            None => Ok(seeds),
        }
    }

    pub(crate) fn count(&self) -> u64 {
        let counts = self.0.iter().map(|range| range.end.saturating_sub(range.start));
        counts.fold(0, u64::saturating_add)
    }

    /// All seeds, in the order in which the user has written them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().cloned().flatten()
    }

    /// Like `iter`, but returns a parallel iterator.
    pub(crate) fn par_iter(&self) -> impl ParallelIterator<Item = u64> {
        self.0.par_iter().cloned().flatten()
    }
}

fn parse_part(text: &str) -> Option<Range<u64>> {
    match text.split_once("..") {
        None => text.parse().ok().and_then(|seed: u64| Some(seed..seed.checked_add(1)?)),
        Some((first, end)) => Some(first.parse().ok()?..end.parse().ok()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_number_a_range_or_a_list() {
        let read = |text| Seeds::parse(text).map(|seeds| seeds.iter().collect::<Vec<_>>());
        assert_eq!(read("3"), Ok(vec![0, 1, 2]));
        assert_eq!(read("7..9"), Ok(vec![7, 8]));
        assert_eq!(read("3,17, 40..42"), Ok(vec![3, 17, 40, 41]));
        assert_eq!(read("17,"), Ok(vec![17]));
        assert_eq!(read("4,1..4"), Ok(vec![4, 1, 2, 3]));
        for bad in ["", "0", "9..7", "7..7", "-1", "a..b", "1..99999999999", "3,,4", "3,5..5"] {
            assert!(read(bad).unwrap_err().starts_with("expected"), "{bad}");
        }
        assert_eq!(read("3,1..5"), Err("the seed 3 occurs twice".to_owned()));
    }

    #[test]
    fn several_threads_keep_the_order() {
        let seeds = Seeds::parse("50..90,3,17").unwrap();
        let together: Vec<u64> = seeds.par_iter().collect();
        assert_eq!(together, seeds.iter().collect::<Vec<_>>());
        assert_eq!(seeds.count(), 42);
    }
}
