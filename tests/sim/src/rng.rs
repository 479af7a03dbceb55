//! A seeded random number generator for workloads, independent of how tasks interleave.
//!
//! Each actor has its own generator, separate from that of the simulated machine. Its decisions
//! therefore do not depend on what happens around it, and a small change to the broker leaves most
//! of a run unchanged.
//!
//! The shared crate in `tests/rng` maps bits to ranges differently. Switching to it would change
//! every run and invalidate the regression seeds in `seeds.txt`.

/// A SplitMix64 generator. Equal seeds give equal sequences on every machine.
#[derive(Clone, Debug)]
pub(crate) struct Rng {
    state: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: mix(seed) }
    }

    /// Derives an independent generator, whose draws do not advance this one.
    pub(crate) fn fork(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.state)
    }

    /// Returns a number in `[least, most]`.
    pub(crate) fn between(&mut self, least: u64, most: u64) -> u64 {
        assert!(least <= most, "the range is empty");
        let span = u128::from(most - least) + 1;
        let drawn = (u128::from(self.next_u64()) * span) >> 64;
        least + u64::try_from(drawn).expect("the drawn number is below the span")
    }

    /// Returns an index below `count`.
    pub(crate) fn index(&mut self, count: usize) -> usize {
        assert!(count > 0, "the list is empty");
        let most = u64::try_from(count - 1).expect("usize fits in u64");
        usize::try_from(self.between(0, most)).expect("an index is below the count")
    }

    /// Returns `true` with a probability of `percent` in 100.
    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.between(1, 100) <= percent
    }

    pub(crate) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.index(values.len())]
    }
}

/// The SplitMix64 output function, which spreads its input over all 64 bits.
pub(crate) fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_reach_both_ends_and_repeat_by_seed() {
        let mut rng = Rng::new(5);
        let drawn: Vec<u64> = (0..500).map(|_| rng.between(3, 6)).collect();
        assert_eq!(drawn.iter().min(), Some(&3));
        assert_eq!(drawn.iter().max(), Some(&6));
        let mut again = Rng::new(5);
        assert!(drawn.iter().all(|&number| number == again.between(3, 6)));
    }

    #[test]
    fn the_whole_range_can_be_drawn_from() {
        let mut rng = Rng::new(1);
        let large = (0..64)
            .filter(|_| rng.between(0, u64::MAX) > u64::MAX / 2)
            .count();
        assert!((10..54).contains(&large), "{large}");
    }
}
