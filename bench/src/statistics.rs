//! Medians, and ratios between paired runs.
//!
//! On a shared machine, runs that are close in time drift together. Each run is therefore compared
//! with the adjacent run of the other side. The result is the median of those ratios, with a
//! bootstrap confidence interval.

use std::fmt;

use perf::statistics::{interval, median, pairs_min};
use serde::Serialize;

use crate::units::as_f64;

/// The probability that an interval misses the true median.
const ALPHA: f64 = 0.05;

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
    /// The lower bound of the median's 95% bootstrap confidence interval. Absent if there are too
    /// few pairs for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) low: Option<f64>,
    /// The upper bound of that interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) high: Option<f64>,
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
        let interval = interval(&logs, ALPHA).filter(|_| pairs.len() >= Self::pairs_min());
        Some(Self {
            median: median(&logs)?.exp(),
            low: interval.map(|it| it.low.exp()),
            high: interval.map(|it| it.high.exp()),
            pairs: pairs.len(),
        })
    }

    /// Returns the number of pairs that an interval needs.
    pub(crate) fn pairs_min() -> usize {
        pairs_min(ALPHA)
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { median, pairs, .. } = self;
        let digits = f.precision().unwrap_or(2).max(decimals(*median));
        write!(f, "{median:.digits$} ")?;
        match self.low.zip(self.high) {
            Some((low, high)) => write!(f, "[{low:.digits$}, {high:.digits$}] over {pairs} pairs"),
            None => write!(
                f,
                "over {pairs} of the {} pairs that an interval needs",
                Self::pairs_min()
            ),
        }
    }
}

/// Returns the decimal places that show two digits of a ratio, so that a small one is not 0.00.
pub(crate) fn decimals(ratio: f64) -> usize {
    2 + [1e-1, 1e-2, 1e-3, 1e-4, 1e-5]
        .iter()
        .filter(|&&it| ratio < it)
        .count()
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
        let pairs = [
            (1.0, 4.0),
            (2.0, 8.0),
            (0.5, 2.0),
            (100.0, 400.0),
            (3.0, 12.0),
            (4.0, 16.0),
        ];
        let ratio = Ratio::of(&pairs).unwrap();
        assert!(
            near(ratio.median, 0.25)
                && near(ratio.low.unwrap(), 0.25)
                && near(ratio.high.unwrap(), 0.25)
        );
        assert_eq!(ratio.to_string(), "0.25 [0.25, 0.25] over 6 pairs");
    }

    #[test]
    fn a_small_ratio_is_not_printed_as_zero() {
        assert!(
            Ratio::of(&[(1.0, 630.0)])
                .unwrap()
                .to_string()
                .starts_with("0.0016 ")
        );
    }

    #[test]
    fn five_pairs_have_no_interval() {
        let ratio = Ratio::of(&[(1.0, 4.0); 5]).unwrap();
        assert_eq!([ratio.low, ratio.high], [None; 2]);
        assert_eq!(
            ratio.to_string(),
            "0.25 over 5 of the 6 pairs that an interval needs"
        );
    }

    #[test]
    fn swapping_the_sides_inverts_ratio_and_interval() {
        let pairs: Vec<_> = [1.0, 1.1, 0.9, 1.3, 0.7, 1.05].map(|a| (a, 2.0)).into();
        let swapped: Vec<_> = pairs.iter().map(|&(a, b)| (b, a)).collect();
        let (ratio, inverse) = (Ratio::of(&pairs).unwrap(), Ratio::of(&swapped).unwrap());
        assert!(near(ratio.median * inverse.median, 1.0));
        assert!(near(ratio.low.unwrap() * inverse.high.unwrap(), 1.0));
        assert!(near(ratio.high.unwrap() * inverse.low.unwrap(), 1.0));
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
        assert!(ratio.low.unwrap() <= ratio.median && ratio.median <= ratio.high.unwrap());
        assert!(
            ratio.low.unwrap() >= 0.28 && ratio.high.unwrap() <= 0.32,
            "{ratio:?}"
        );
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
