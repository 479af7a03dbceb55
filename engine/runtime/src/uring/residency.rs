//! Checks whether a file range is in the page cache, and whether it is read often enough to be
//! cached.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::BytesMut;
use types::ByteCount;

use super::sys;

/// Set once `cachestat` has been rejected, which happens before Linux 6.5 and under seccomp filters
/// that do not allow it.
static LACKS_CACHESTAT: AtomicBool = AtomicBool::new(false);

/// Whether the fallback, `mincore`, is allowed and tells the truth. It is probed when first needed.
static HAS_MINCORE: LazyLock<bool> = LazyLock::new(|| {
    let works = match sys::claims_untouched_page() {
        Ok(is_wrong) => !is_wrong,
        Err(error) => !sys::is_unsupported(&error),
    };
    if !works {
        tracing::warn!("neither cachestat nor mincore works: fetches do not use the page cache");
    }
    works
});

/// Returns whether a whole range is in the page cache.
///
/// If the kernel cannot report residency, this returns false. That may cause unnecessary direct
/// reads, but never blocks a shard.
pub(super) fn is_resident(file: &File, position: u64, length: u64) -> bool {
    if !LACKS_CACHESTAT.load(Ordering::Relaxed) {
        match sys::cache_stat(file.as_fd(), position, length) {
            Ok(stat) => return stat.cached >= pages(position, length),
            Err(error) if sys::is_unsupported(&error) => {
                LACKS_CACHESTAT.store(true, Ordering::Relaxed);
            }
            Err(_) => return false,
        }
    }
    *HAS_MINCORE && sys::is_in_core(file.as_fd(), position, length).unwrap_or(false)
}

/// Returns false once it is known that neither `cachestat` nor `mincore` works.
pub(super) fn is_known() -> bool {
    !LACKS_CACHESTAT.load(Ordering::Relaxed) || *HAS_MINCORE
}

/// Returns the number of pages that a range overlaps.
fn pages(position: u64, length: u64) -> u64 {
    pages_of_size(sys::page_size(), position, length)
}

fn pages_of_size(page_size: u64, position: u64, length: u64) -> u64 {
    if length == 0 {
        return 0;
    }
    let first = position / page_size;
    let last = (position + (length - 1)) / page_size;
    last - first + 1
}

/// Replaces the buffer's content with `len` bytes that are read through the page cache, or fewer at
/// the end of the file.
pub(super) fn read(
    file: &File,
    position: u64,
    len: usize,
    buffer: &mut BytesMut,
) -> io::Result<()> {
    buffer.clear();
    buffer.reserve(len);
    while buffer.len() < len {
        let (at, missing) = (position + ByteCount::of(buffer).0, len - buffer.len());
        match sys::read_at(file.as_fd(), buffer, at, missing) {
            Ok(0) => break,
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// The granularity at which reads are counted.
const REGION_SIZE: u64 = 1024 * 1024;

/// The number of regions tracked. The last one also covers the rest of the file.
const REGIONS_MAX: usize = 2048;

const WORDS: usize = REGIONS_MAX / 64;

/// A region becomes hot on its third read.
///
/// Filling the page cache costs as much as several direct reads, especially on a virtual machine
/// whose free memory has been returned to the host. Two readers do not justify that.
const HOT_READS: usize = 3;

/// One bit per region.
type Bits = [AtomicU64; WORDS];

/// Bitmaps of the regions that have been read once, twice and so on, used to decide what to keep in
/// the page cache.
///
/// All shards that send from the file share them. A stale bit only costs an extra read.
#[derive(Debug)]
pub(super) struct ReadHistory([Bits; HOT_READS]);

impl ReadHistory {
    pub(super) fn new() -> Self {
        Self([const { [const { AtomicU64::new(0) }; WORDS] }; HOT_READS])
    }

    /// Records a read of a range, and returns whether the range is hot.
    ///
    /// A region is only counted when its first byte is read, so that one sequential pass counts
    /// once.
    pub(super) fn record(&self, position: u64, length: u64) -> bool {
        let [.., hot] = &self.0;
        let end = position.saturating_add(length);
        let mut is_hot = is_set(hot, position / REGION_SIZE);
        for region in position.div_ceil(REGION_SIZE)..end.div_ceil(REGION_SIZE) {
            // Set the region's bit in the first bitmap that does not have it yet.
            let before = self
                .0
                .iter()
                .take_while(|bits| set_bit(bits, region))
                .count();
            is_hot |= before + 1 >= HOT_READS;
        }
        is_hot
    }
}

fn bit_position(region: u64) -> (usize, u64) {
    let region =
        usize::try_from(region).map_or(REGIONS_MAX - 1, |region| region.min(REGIONS_MAX - 1));
    (region / 64, 1 << (region % 64))
}

fn is_set(bits: &Bits, region: u64) -> bool {
    let (word, bit) = bit_position(region);
    bits[word].load(Ordering::Relaxed) & bit != 0
}

/// Sets a bit, and returns whether it was already set.
fn set_bit(bits: &Bits, region: u64) -> bool {
    let (word, bit) = bit_position(region);
    bits[word].fetch_or(bit, Ordering::Relaxed) & bit != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_pages_are_counted() {
        for size in [4 * KIB, 16 * KIB, 64 * KIB] {
            let pages = |position, length| pages_of_size(size, position, length);
            assert_eq!(pages(0, 0), 0);
            assert_eq!(pages(0, 1), 1);
            assert_eq!(pages(0, size), 1);
            assert_eq!(pages(size - 1, 2), 2);
            assert_eq!(pages(size, 2 * size), 2);
            assert_eq!(pages(100, 2 * size), 3);
        }
    }

    const KIB: u64 = 1024;

    /// Reads 8 MiB in steps, and returns how many of the reads were hot.
    fn count_hot(reads: &ReadHistory, step: u64) -> usize {
        let positions = (0..8 * REGION_SIZE).step_by(usize::try_from(step).unwrap());
        positions.filter(|&it| reads.record(it, step)).count()
    }

    #[test]
    fn the_third_pass_is_hot_for_any_read_size() {
        for step in [64 * KIB, 1000 * KIB, 1024 * KIB, 1500 * KIB, 5000 * KIB] {
            let reads = ReadHistory::new();
            assert_eq!(count_hot(&reads, step), 0, "{step}");
            assert_eq!(count_hot(&reads, 64 * KIB), 0, "{step}");
            let steps = usize::try_from((8 * REGION_SIZE).div_ceil(step)).unwrap();
            assert_eq!(count_hot(&reads, step), steps, "{step}");
            assert_eq!(count_hot(&reads, step), steps, "{step}");
        }
    }

    #[test]
    fn the_last_region_covers_the_rest_of_the_file() {
        let reads = ReadHistory::new();
        let last = u64::MAX / REGION_SIZE * REGION_SIZE;
        assert!(!reads.record(last - REGION_SIZE, REGION_SIZE));
        assert!(!reads.record(5000 * REGION_SIZE, 1));
        assert!(reads.record(6000 * REGION_SIZE, 1));
    }
}
