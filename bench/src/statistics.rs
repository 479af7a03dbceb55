//! Medians, and ratios between paired runs.
//!
//! On a shared machine, runs that are close in time drift together. Each run is therefore compared
//! with the adjacent run of the other side. The result is the median of those ratios, with a
//! bootstrap confidence interval.

use perf::statistics::{interval, median};
use serde::Serialize;

use crate::units::as_f64;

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
        Some(Self {
            median: median(values)?,
            min: values.iter().copied().min_by(f64::total_cmp)?,
            max: values.iter().copied().max_by(f64::total_cmp)?,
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
        let interval = interval(&logs, 0.05)?;
        Some(Self {
            median: median(&logs)?.exp(),
            low: interval.low.exp(),
            high: interval.high.exp(),
            pairs: pairs.len(),
        })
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
