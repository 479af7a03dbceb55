//! Change-point detection. A series is split into constant segments so that the squared error plus
//! a penalty per split is minimal.
//!
//! See B. Jackson et al., "An algorithm for optimal partitioning of data on an interval", 2005.

use perf::statistics::{median, real};

/// The penalty for a split is `PENALTY + PENALTY_PER_LOG * ln(length)`, in units of the noise
/// variance. It is tuned so that fewer than 1 in 50 constant series are split.
const PENALTY: f64 = 8.0;
const PENALTY_PER_LOG: f64 = 3.0;

/// Converts the median distance between two normally distributed values to their standard
/// deviation.
const SIGMA_PER_DISTANCE: f64 = 1.0484;

/// Returns the first index of each new segment. `noise` is a lower bound for the standard
/// deviation, and `length` is the minimum length of a segment.
pub(super) fn changes(values: &[f64], noise: f64, length: usize) -> Vec<usize> {
    let count = values.len();
    let distances = values.windows(2).map(|pair| (pair[1] - pair[0]).abs());
    let distance = median(&distances.collect::<Vec<_>>()).unwrap_or(0.0);
    let variance = noise.max(distance * SIGMA_PER_DISTANCE).powi(2);
    if variance == 0.0 || length == 0 {
        return Vec::new();
    }
    let penalty = PENALTY + PENALTY_PER_LOG * real(count.max(1)).ln();
    let sums = Sums::of(values);
    // For each prefix: its lowest total cost, and the start of its last segment.
    let mut best = vec![(0.0, 0)];
    for end in 1..=count {
        let starts = (0..end).filter(|start| end - start >= length || *start == 0);
        let total_cost = |start: usize| {
            let (before, _) = best[start];
            let penalty = if start == 0 { 0.0 } else { penalty };
            (
                before + penalty + sums.squares(start, end) / variance,
                start,
            )
        };
        let cheapest = starts.map(total_cost).min_by(|a, b| a.0.total_cmp(&b.0));
        best.push(cheapest.unwrap_or((f64::INFINITY, 0)));
    }
    let mut changes = Vec::new();
    let mut start = best[count].1;
    while start > 0 {
        changes.push(start);
        start = best[start].1;
    }
    changes.reverse();
    changes
}

/// Prefix sums of the values and of their squares.
struct Sums(Vec<(f64, f64)>);

impl Sums {
    fn of(values: &[f64]) -> Self {
        let mut sums = vec![(0.0, 0.0)];
        // Shift the values towards zero to avoid losing precision.
        let origin = values.first().copied().unwrap_or(0.0);
        let (mut sum, mut squares) = (0.0, 0.0);
        for value in values {
            let value = value - origin;
            sum += value;
            squares += value * value;
            sums.push((sum, squares));
        }
        Self(sums)
    }

    /// Returns the sum of a segment's squared deviations from its mean.
    fn squares(&self, start: usize, end: usize) -> f64 {
        let ((sum_before, squares_before), (sum, squares)) = (self.0[start], self.0[end]);
        let sum = sum - sum_before;
        (squares - squares_before - sum * sum / real(end - start)).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use perf::statistics::Random;

    fn series(random: &mut Random, levels: &[(usize, f64)]) -> Vec<f64> {
        let levels = levels.iter();
        let levels = levels.flat_map(|&(count, level)| std::iter::repeat_n(level, count));
        levels.map(|level| level + random.normal() * 0.02).collect()
    }

    #[test]
    fn pure_noise_rarely_has_a_change_point() {
        let mut random = Random(5);
        let found = (0..200).filter(|_| {
            let values = series(&mut random, &[(60, 0.0)]);
            !changes(&values, 0.01, 3).is_empty()
        });
        assert!(found.count() <= 4);
    }

    #[test]
    fn a_five_sigma_step_is_located_exactly() {
        let mut random = Random(6);
        let exact = (0..100).filter(|_| {
            let values = series(&mut random, &[(25, 0.0), (20, 0.1), (15, 0.0)]);
            changes(&values, 0.01, 3) == [25, 45]
        });
        let exact = exact.count();
        assert!(exact >= 85, "{exact}");
    }

    #[test]
    fn exact_values_show_a_change_at_once() {
        let values = [1.0, 1.0001, 1.0, 1.0, 1.03];
        assert_eq!(changes(&values, 0.001, 1), [4]);
        assert_eq!(changes(&values[..4], 0.001, 1), Vec::<usize>::new());
    }

    #[test]
    fn a_single_outlier_is_not_a_change() {
        let mut values = vec![0.0; 20];
        values[9] = 1.0;
        assert_eq!(changes(&values, 0.1, 3), Vec::<usize>::new());
        assert_eq!(changes(&[], 0.1, 3), Vec::<usize>::new());
    }
}
