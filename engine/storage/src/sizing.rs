//! Sizes the journal and the tails from the memory, the disk and the active logs (decision 0073).
//!
//! Each checkpoint writes and syncs every active log, however little it has. The more a log can
//! gather until then, the fewer operations a byte costs, and the longer a replay takes.

use runtime::DiskSpace;
use types::ByteCount;
use types::size::block_ceil;

use crate::config::{StoreOptions, journalled_size_max};

/// The room in the ring and in memory for each active log. It is written before it has used all.
const GATHERED_SIZE: u64 = 256 * 1024;

/// A replay reads the rings and writes them again. Each of the two should take at most this long.
const REPLAY_SECONDS: u64 = 3;

/// The bandwidth that is assumed until a disk has shown more. It is that of a basic cloud volume.
const BYTES_PER_SECOND_MIN: u64 = 125 * 1024 * 1024;

/// Beyond their usual limit, the rings take at most one part in this many of the free space.
const FREE_PARTS: u64 = 8;

/// The number of files of the initial size in a ring that is in use, and in all idle rings together.
const USED_FILES: u64 = 4;
const IDLE_FILES: u64 = 16;

/// The shards divide this reserve at first, down to a minimum for each.
const RESERVES_MIB: u64 = 96;
const RESERVE_MIB_MIN: u64 = 3;

/// What the size of a shard's ring depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingLoad {
    /// The logs that have frames in the current file.
    pub(crate) active_logs: usize,
    /// The size of the ring if a round has just waited for a free file, and otherwise zero.
    pub(crate) stalled_size: u64,
    /// The bandwidth of the disk, as far as it is known.
    pub(crate) bytes_per_second: u64,
}

/// Returns the size of a ring's first two files. With many shards, they hold little more than the
/// largest batch.
pub(crate) fn first_file_size(options: &StoreOptions) -> u64 {
    let usual = options.journal_file_size;
    if 2 * u64::from(options.shards) <= IDLE_FILES {
        usual.0
    } else {
        block_ceil(journalled_size_max(usual) / 8 * 9)
    }
}

/// Returns the size of a ring that has not filled a file yet.
pub(crate) fn idle_ring_size(options: &StoreOptions) -> u64 {
    first_file_size(options) * (IDLE_FILES / u64::from(options.shards)).clamp(2, USED_FILES)
}

/// Returns the reserve of a store that has not accepted a large batch yet.
pub(crate) fn first_reserve_size(options: &StoreOptions) -> ByteCount {
    let share = (RESERVES_MIB / u64::from(options.shards)).max(RESERVE_MIB_MIN);
    if options.divides_reserve {
        options.reserve_size.min(ByteCount::mib(share))
    } else {
        options.reserve_size
    }
}

/// Returns the least size of a ring that has filled a file.
pub(crate) fn used_ring_size(options: &StoreOptions) -> u64 {
    options.journal_file_size.0 * USED_FILES
}

/// Returns the size to which a ring may grow.
pub(crate) fn ring_size(options: &StoreOptions, load: RingLoad) -> u64 {
    let for_logs = tails_size(load.active_logs).min(options.ring_size_max());
    let for_stall = (load.stalled_size * 2).min(options.journal_size_max.0);
    let mut size = for_logs.max(for_stall);
    if options.journal_size_extra.is_some() {
        let replayed = load.bytes_per_second.max(BYTES_PER_SECOND_MIN) * REPLAY_SECONDS;
        size = size.min(replayed / u64::from(options.shards));
    }
    size.max(used_ring_size(options))
}

/// Returns the live bytes from which a ring is checkpointed. The rest must hold two files or more
/// for the rounds in the meantime.
pub(crate) fn live_size_max(ring_size: u64, live_files: usize) -> u64 {
    if live_files < 6 {
        ring_size / 2
    } else {
        ring_size / 3 * 2
    }
}

/// Returns whether a ring of `size` bytes may grow beyond its usual limit.
pub(crate) fn has_space_for_extra(options: &StoreOptions, size: u64, space: DiskSpace) -> bool {
    size * u64::from(options.shards) < space.free.0 / FREE_PARTS
}

/// Returns the memory that a store's tails should have for so many active logs.
pub(crate) fn tails_size(active_logs: usize) -> u64 {
    ByteCount::from(active_logs).0 * GATHERED_SIZE
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the MiB of the ring for 2,000 logs on one shard, after a change.
    fn mib(change: impl FnOnce(&mut StoreOptions, &mut RingLoad)) -> u64 {
        let mut options = StoreOptions {
            journal_size_extra: Some(ByteCount::mib(448)),
            ..StoreOptions::default()
        };
        let mut load = RingLoad {
            active_logs: 2_000,
            stalled_size: 0,
            bytes_per_second: 0,
        };
        change(&mut options, &mut load);
        ring_size(&options, load) >> 20
    }

    #[test]
    fn the_ring_follows_the_active_logs() {
        assert_eq!(
            [1, 100].map(|logs| mib(|_, it| it.active_logs = logs)),
            [16, 25]
        );
    }

    #[test]
    fn the_ring_is_limited_by_the_replay_and_the_memory_unless_its_limit_is_stated() {
        assert_eq!(
            [1, 8].map(|shards| mib(|it, _| it.shards = shards)),
            [375, 46]
        );
        assert_eq!(mib(|_, it| it.bytes_per_second = 1 << 30), 500);
        assert_eq!(
            mib(|it, _| it.journal_size_extra = Some(ByteCount::ZERO)),
            64
        );
        assert_eq!(
            mib(|it, _| (it.journal_size_extra, it.shards) = (None, 8)),
            64
        );
    }

    #[test]
    fn idle_rings_shrink_as_the_shards_increase() {
        let total = |shards| {
            let options = StoreOptions {
                shards,
                ..StoreOptions::default()
            };
            (idle_ring_size(&options) * u64::from(shards)) >> 20
        };
        assert_eq!([1, 4, 8, 32].map(total), [16, 64, 64, 144]);
    }

    #[test]
    fn stalls_double_the_ring_only_up_to_its_usual_limit() {
        let after = |size: u64| mib(|_, it| (it.active_logs, it.stalled_size) = (1, size << 20));
        assert_eq!([16, 64].map(after), [32, 64]);
    }
}
