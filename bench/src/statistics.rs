//! Medians, and ratios between paired runs.
//!
//! On a shared machine, runs that are close in time drift together. Each run is therefore compared
//! with the adjacent run of the other side. The result is the median of those ratios, with a
//! bootstrap confidence interval.

use serde::Serialize;

use crate::units::as_f64;

/// The number of bootstrap resamples.
const RESAMPLES: usize = 10_000;

/// The median and range of a set of values.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    /// For an even number of values, the mean of the middle two.
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if `values` is empty.
    pub(crate) fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        Some(Self {
            median: middle(&sorted)?,
            min: *sorted.first()?,
            max: *sorted.last()?,
        })
    }
}

/// The ratio between two sides, over pairs of runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Ratio {
    /// The median of the pairs' ratios, computed on their logarithms.
    pub(crate) median: f64,
    /// The lower bound of the median's 95% bootstrap confidence interval.
    pub(crate) low: f64,
    /// The upper bound of that interval.
    pub(crate) high: f64,
    /// The number of pairs.
    pub(crate) pairs: usize,
}

impl Ratio {
    /// Computes `a / b` over pairs `(a, b)`. Returns `None` if there are no pairs or a value is not
    /// positive.
    pub(crate) fn of(pairs: &[(f64, f64)]) -> Option<Self> {
        if pairs.iter().any(|&(a, b)| !(a > 0.0 && b > 0.0)) {
            return None;
        }
        let logs: Vec<f64> = pairs.iter().map(|(a, b)| (a / b).ln()).collect();
        let median = Spread::of(&logs)?.median;
        let mut medians = resampled_medians(&logs)?;
        medians.sort_by(f64::total_cmp);
        let at = |index: usize| medians.get(index).copied();
        Some(Self {
            median: median.exp(),
            low: at(RESAMPLES / 40)?.exp(),
            high: at(RESAMPLES - 1 - RESAMPLES / 40)?.exp(),
            pairs: pairs.len(),
        })
    }
}

/// Resamples `values` with replacement and returns the median of each resample.
fn resampled_medians(values: &[f64]) -> Option<Vec<f64>> {
    let mut random = Random(1);
    let mut drawn = values.to_vec();
    let mut medians = Vec::with_capacity(RESAMPLES);
    for _ in 0..RESAMPLES {
        for slot in &mut drawn {
            *slot = *values.get(random.below(values.len()))?;
        }
        drawn.sort_by(f64::total_cmp);
        medians.push(middle(&drawn)?);
    }
    Some(medians)
}

fn middle(sorted: &[f64]) -> Option<f64> {
    let upper = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        return sorted.get(upper).copied();
    }
    let lower = upper.checked_sub(1)?;
    Some(f64::midpoint(*sorted.get(lower)?, *sorted.get(upper)?))
}

/// A SplitMix64 generator. It is seeded, so the same runs always give the same interval.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, which must not be zero.
    fn below(&mut self, end: usize) -> usize {
        let end = u128::try_from(end).expect("usize fits in u128");
        let wide = u128::from(self.next()) * end;
        usize::try_from(wide >> 64).expect("the result is below `end`")
    }
}

/// Returns `part` as a percentage of `whole`, or 0 if `whole` is zero.
pub(crate) fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        return 0.0;
    }
    as_f64(part) * 100.0 / as_f64(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn near(got: f64, want: f64) -> bool {
        (got - want).abs() < 1e-9
    }

    #[test]
    fn the_median_of_an_even_count_is_the_mean_of_the_middle_two() {
        let spread = Spread::of(&[4.0, 1.0, 3.0, 2.0]).unwrap();
        assert!(near(spread.median, 2.5));
        assert!(near(spread.min, 1.0) && near(spread.max, 4.0));
        assert!(near(Spread::of(&[9.0, 1.0, 3.0]).unwrap().median, 3.0));
        assert_eq!(Spread::of(&[]), None);
    }

    #[test]
    fn a_constant_ratio_has_a_zero_width_interval() {
        let pairs = [(1.0, 4.0), (2.0, 8.0), (0.5, 2.0), (100.0, 400.0)];
        let ratio = Ratio::of(&pairs).unwrap();
        assert!(near(ratio.median, 0.25) && near(ratio.low, 0.25) && near(ratio.high, 0.25));
        assert_eq!(ratio.pairs, 4);
    }

    #[test]
    fn swapping_the_sides_inverts_ratio_and_interval() {
        let pairs: Vec<_> = [1.0, 1.1, 0.9, 1.3, 0.7, 1.05].map(|a| (a, 2.0)).into();
        let swapped: Vec<_> = pairs.iter().map(|&(a, b)| (b, a)).collect();
        let (ratio, inverse) = (Ratio::of(&pairs).unwrap(), Ratio::of(&swapped).unwrap());
        assert!(near(ratio.median * inverse.median, 1.0));
        assert!(near(ratio.low * inverse.high, 1.0));
        assert!(near(ratio.high * inverse.low, 1.0));
    }

    #[test]
    fn the_interval_contains_the_median_and_ignores_an_outlier() {
        let mut pairs = vec![
            (0.30, 1.0),
            (0.31, 1.0),
            (0.29, 1.0),
            (0.30, 1.0),
            (0.32, 1.0),
        ];
        pairs.extend([
            (0.28, 1.0),
            (0.30, 1.0),
            (0.31, 1.0),
            (0.30, 1.0),
            (90.0, 1.0),
        ]);
        let ratio = Ratio::of(&pairs).unwrap();
        assert!(near(ratio.median, 0.30), "{ratio:?}");
        assert!(ratio.low <= ratio.median && ratio.median <= ratio.high);
        assert!(ratio.low >= 0.28 && ratio.high <= 0.32, "{ratio:?}");
    }

    #[test]
    fn a_run_that_measured_nothing_has_no_ratio() {
        assert_eq!(Ratio::of(&[(1.0, 2.0), (0.0, 2.0)]), None);
        assert_eq!(Ratio::of(&[(f64::NAN, 2.0)]), None);
        assert_eq!(Ratio::of(&[]), None);
    }

    #[test]
    fn a_percentage_of_zero_is_zero() {
        assert!(near(percent(1, 4), 25.0));
        assert!(near(percent(0, 0), 0.0));
    }
}
