//! Chooses the file system of a run's nodes.

use runtime::sim::{FileSystem, NodeHandle};

/// Lower seeds have an ordinary file system, because the recorded runs of the mutants depend on
/// their timing.
const SEED_MIN: u64 = 1_000;

/// The other choices by seed have smaller periods, so each of them meets every file system.
const PERIOD: u64 = 7;

/// Takes `fallocate` from a node in two seeds of seven, and shortens its reads in two.
pub(crate) fn choose_file_system(node: &NodeHandle, seed: u64) {
    if seed >= SEED_MIN {
        let class = seed % PERIOD;
        node.set_file_system(FileSystem {
            lacks_fallocate: matches!(class, 4 | 5),
            short_reads_permille: if matches!(class, 5 | 6) { 200 } else { 0 },
        });
    }
}

/// For every seventh of the lower seeds, returns a higher one whose file system has both traits.
pub(crate) fn seed_with_poor_file_system(seed: u64) -> Option<u64> {
    (seed < SEED_MIN && seed % PERIOD == 5).then(|| seed + PERIOD * SEED_MIN)
}
