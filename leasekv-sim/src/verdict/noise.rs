//! Statistical tests of whether two sets of measurements differ significantly.
//!
//! Both tests use ranks, so they assume no particular distribution and tolerate outliers. The p-values come from the
//! normal approximation, corrected for ties and continuity. Very small p-values come out too high, which makes the
//! tests conservative.

use std::f64::consts::FRAC_1_SQRT_2;

/// The result of a statistical test.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TestResult {
    /// The p-value: the probability that chance alone produces a difference at least this large.
    pub p: f64,
    /// Whether the new measurements tend to be larger than the old ones.
    pub increased: bool,
}

/// Wilcoxon's signed-rank test. Each pair is (old value, new value), from two runs with the same seed. Pairs of equal
/// values are ignored.
pub(crate) fn signed_rank_test(pairs: &[(f64, f64)]) -> TestResult {
    let differences = pairs.iter().map(|(before, now)| now - before);
    let differences: Vec<f64> = differences.filter(|it| *it != 0.0).collect();
    let sizes: Vec<f64> = differences.iter().map(|it| it.abs()).collect();
    let ranks = ranks(&sizes);
    let risen = differences.iter().zip(&ranks);
    let sum = risen.filter(|(it, _)| **it > 0.0).map(|(_, rank)| rank);
    // Under the null hypothesis, each difference is equally likely to be positive or negative.
    let mean = ranks.iter().sum::<f64>() / 2.0;
    let variance = ranks.iter().map(|rank| rank * rank).sum::<f64>() / 4.0;
    difference(sum.sum::<f64>() - mean, variance)
}

/// The Mann-Whitney U test (Wilcoxon's rank-sum test) for independent values.
pub(crate) fn rank_sum_test(before: &[f64], now: &[f64]) -> TestResult {
    let all: Vec<f64> = before.iter().chain(now).copied().collect();
    let ranks = ranks(&all);
    let (count, drawn) = (all.len() as f64, now.len() as f64);
    let mean = ranks.iter().sum::<f64>() / count;
    let spread = ranks.iter().map(|rank| (rank - mean).powi(2)).sum::<f64>();
    let sum: f64 = ranks[before.len()..].iter().sum();
    // Under the null hypothesis, the new values' ranks are a random sample of all ranks.
    let variance = drawn * (count - drawn) / (count * (count - 1.0).max(1.0)) * spread;
    difference(sum - drawn * mean, variance)
}

/// Returns how many pairs the signed-rank test needs to reach a p-value below `level`, if all pairs change in the same
/// direction.
pub(crate) fn pairs_needed(level: f64) -> usize {
    let mut rising = Vec::new();
    while rising.len() < 1_000 && signed_rank_test(&rising).p >= level {
        rising.push((0.0, rising.len() as f64 + 1.0));
    }
    rising.len()
}

/// Calculates the two-sided p-value of a rank sum. `deviation` is the rank sum minus its expected value.
fn difference(deviation: f64, variance: f64) -> TestResult {
    let increased = deviation > 0.0;
    if variance <= 0.0 {
        return TestResult { p: 1.0, increased };
    }
    let z = (deviation.abs() - 0.5).max(0.0) / variance.sqrt();
    let p = libm::erfc(z * FRAC_1_SQRT_2);
    TestResult { p, increased }
}

/// Returns the rank of each value, starting at 1. Equal values share the mean of their ranks.
fn ranks(values: &[f64]) -> Vec<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|&a, &b| values[a].total_cmp(&values[b]));
    let mut ranks = vec![0.0; values.len()];
    let mut first = 0;
    for group in order.chunk_by(|&a, &b| values[a] == values[b]) {
        let last = first + group.len() - 1;
        let rank = (first + last) as f64 / 2.0 + 1.0;
        group.iter().for_each(|&position| ranks[position] = rank);
        first = last + 1;
    }
    ranks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_share_their_ranks() {
        assert_eq!(ranks(&[3.0, 1.0, 3.0, 2.0]), [3.5, 1.0, 3.5, 2.0]);
        assert_eq!(ranks(&[]), [0.0; 0]);
    }

    #[test]
    fn the_p_values_are_those_of_the_textbook() {
        // The expected p-value is that of `scipy.stats.wilcoxon(range(1, 21), mode="approx", correction=True)`.
        let pairs: Vec<(f64, f64)> = (1..=20).map(|it| (0.0, f64::from(it))).collect();
        let found = signed_rank_test(&pairs);
        assert!((found.p - 9.569e-5).abs() < 1e-7 && found.increased, "{found:?}");
        let falling: Vec<(f64, f64)> = pairs.iter().map(|&(a, b)| (b, a)).collect();
        assert!((signed_rank_test(&falling).p - found.p).abs() < 1e-12);
        assert!(!signed_rank_test(&falling).increased);
        // The expected p-value is that of `scipy.stats.mannwhitneyu([1..10], [11..20], method="asymptotic")`.
        let values: Vec<f64> = (1..=20).map(f64::from).collect();
        let found = rank_sum_test(&values[..10], &values[10..]);
        assert!((found.p - 1.8267e-4).abs() < 1e-7 && found.increased, "{found:?}");
    }

    #[test]
    fn nothing_and_no_change_are_noise() {
        for found in [
            signed_rank_test(&[]),
            signed_rank_test(&[(1.0, 1.0); 50]),
            rank_sum_test(&[1.0; 50], &[1.0; 50]),
            rank_sum_test(&[], &[1.0]),
        ] {
            assert_eq!(found.p, 1.0);
        }
    }

    #[test]
    fn a_few_wild_runs_are_noise_and_a_small_shift_of_all_is_none() {
        let wild: Vec<(f64, f64)> = (0..100).map(|it| (100.0, if it < 3 { 1e9 } else { 100.0 })).collect();
        assert!(signed_rank_test(&wild).p > 0.05);
        let shifted: Vec<(f64, f64)> = (0..30).map(|it| (f64::from(it), f64::from(it) + 1.0)).collect();
        assert!(signed_rank_test(&shifted).p < 1e-6);
        let alone = |it: &(f64, f64)| it.0;
        let before: Vec<f64> = shifted.iter().map(alone).collect();
        let now: Vec<f64> = shifted.iter().map(|it| it.1).collect();
        assert!(rank_sum_test(&before, &now).p > 0.05, "without pairs it is hidden by the spread");
    }

    #[test]
    fn it_takes_more_pairs_the_surer_one_wants_to_be() {
        assert!(pairs_needed(0.01) < pairs_needed(1e-4));
        assert!(pairs_needed(1e-4) < 30);
    }
}
