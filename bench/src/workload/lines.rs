//! The values in the payload file of `producer-perf`.

use perf::statistics::Random;

/// Equal lines have the same number, so that a consumer can find the number of a value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lines {
    /// Sorted, and never empty.
    values: Vec<Vec<u8>>,
    /// The position of the first equal value, for each value.
    numbers: Vec<usize>,
}

impl Lines {
    /// Returns `None` if there are no values.
    pub(crate) fn new(mut values: Vec<Vec<u8>>) -> Option<Self> {
        values.sort_unstable();
        let mut numbers = Vec::with_capacity(values.len());
        for equal in values.chunk_by(|a, b| a == b) {
            numbers.resize(numbers.len() + equal.len(), numbers.len());
        }
        (!values.is_empty()).then_some(Self { values, numbers })
    }

    /// Returns the number of a random line.
    pub(crate) fn choose(&self, random: &mut Random) -> usize {
        self.numbers[random.below(self.numbers.len())]
    }

    pub(crate) fn get(&self, number: usize) -> &[u8] {
        &self.values[number]
    }

    /// Returns the number of the line with this value.
    pub(crate) fn find(&self, value: &[u8]) -> Option<usize> {
        let found = self.values.binary_search_by(|it| it[..].cmp(value));
        found.ok().map(|it| self.numbers[it])
    }

    pub(crate) fn mean_size(&self) -> usize {
        self.values.iter().map(Vec::len).sum::<usize>() / self.values.len()
    }
}
