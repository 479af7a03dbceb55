//! Read counts for the regions of a file.

use std::sync::atomic::{AtomicU64, Ordering};

/// The granularity at which reads are counted.
const PART_SIZE: u64 = 1024 * 1024;

/// The number of regions tracked. The last one also covers the rest of the file.
const PARTS_MAX: usize = 2048;

const WORDS: usize = PARTS_MAX / 64;

/// A region becomes hot on its third read.
///
/// Filling the page cache costs as much as several direct reads, especially on a virtual machine
/// whose free memory has been returned to the host. Two readers do not justify that.
const OFTEN: usize = 3;

/// One bit per region.
type Bits = [AtomicU64; WORDS];

/// Bitmaps of the regions that have been read once, twice and so on, used to decide what to keep in
/// the page cache.
///
/// All shards that send from the file share them. A stale bit only costs an extra read.
#[derive(Debug)]
pub(super) struct PastReads([Bits; OFTEN]);

impl PastReads {
    pub(super) fn new() -> Self {
        Self([const { [const { AtomicU64::new(0) }; WORDS] }; OFTEN])
    }

    /// Records a read of a range, and returns whether the range is hot.
    ///
    /// A region is only counted when its first byte is read, so that one sequential pass counts
    /// once.
    pub(super) fn note(&self, position: u64, length: u64) -> bool {
        let [.., often] = &self.0;
        let end = position.saturating_add(length);
        let mut is_often = is_set(often, position / PART_SIZE);
        for part in position.div_ceil(PART_SIZE)..end.div_ceil(PART_SIZE) {
            // Set the region's bit in the first bitmap that does not have it yet.
            let before = self.0.iter().take_while(|bits| set(bits, part)).count();
            is_often |= before + 1 >= OFTEN;
        }
        is_often
    }
}

fn place(part: u64) -> (usize, u64) {
    let part = usize::try_from(part).map_or(PARTS_MAX - 1, |part| part.min(PARTS_MAX - 1));
    (part / 64, 1 << (part % 64))
}

fn is_set(bits: &Bits, part: u64) -> bool {
    let (word, bit) = place(part);
    bits[word].load(Ordering::Relaxed) & bit != 0
}

/// Sets a bit, and returns whether it was already set.
fn set(bits: &Bits, part: u64) -> bool {
    let (word, bit) = place(part);
    bits[word].fetch_or(bit, Ordering::Relaxed) & bit != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    /// Reads 8 MiB in steps, and returns how many of the reads were hot.
    fn read(reads: &PastReads, step: u64) -> usize {
        let positions = (0..8 * PART_SIZE).step_by(usize::try_from(step).unwrap());
        positions.filter(|&it| reads.note(it, step)).count()
    }

    #[test]
    fn the_third_reader_reads_what_is_read_often_whatever_the_steps() {
        for step in [64 * KIB, 1000 * KIB, 1024 * KIB, 1500 * KIB, 5000 * KIB] {
            let reads = PastReads::new();
            assert_eq!(read(&reads, step), 0, "{step}");
            assert_eq!(read(&reads, 64 * KIB), 0, "{step}");
            let steps = usize::try_from((8 * PART_SIZE).div_ceil(step)).unwrap();
            assert_eq!(read(&reads, step), steps, "{step}");
            assert_eq!(read(&reads, step), steps, "{step}");
        }
    }

    #[test]
    fn what_lies_far_behind_is_remembered_as_one() {
        let reads = PastReads::new();
        let last = u64::MAX / PART_SIZE * PART_SIZE;
        assert!(!reads.note(last - PART_SIZE, PART_SIZE));
        assert!(!reads.note(5000 * PART_SIZE, 1));
        assert!(reads.note(6000 * PART_SIZE, 1));
    }
}
