//! The `scrubber` file of a shard, from which a pass resumes after a restart.
//!
//! Without the file a new pass starts, which is always safe. It is therefore not synced, and a torn
//! file is ignored. The format is described in docs/formats/data_directory.md.

use std::io;
use std::path::Path;

use types::{ByteCount, Incarnation, Offset, TimestampMs};
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk::fs;
use crate::format::checksum;

const FILE_NAME: &str = "scrubber";
const MAGIC: [u8; 8] = *b"rrscrub\n";
const VERSION: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawProgress {
    magic: [u8; 8],
    version: U32,
    shards: U32,
    started: I64,
    completed: I64,
    log: U64,
    offset: I64,
    crc: U32,
}

/// How far the scrubber of a store has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// The number of shards, whose files together cover all logs.
    pub(super) shards: u16,
    /// The start of the latest pass.
    pub(super) started: TimestampMs,
    /// The end of the last complete pass.
    pub(super) completed: Option<TimestampMs>,
    /// Where the latest pass continues, or `None` if it is complete.
    pub(super) next: Option<(Incarnation, Offset)>,
}

/// Identifies the logs that a pass has finished, because a shard may have others after a restart.
/// It follows the progress in the file, where release 0.6.0 has zeros.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Checked {
    below: U64,
    /// The checksum of `below` and of the shard's incarnations below it.
    crc: U32,
}

impl Checked {
    /// `logs` are all logs of the store, in order.
    pub(super) fn of(progress: Progress, logs: &[Incarnation]) -> Self {
        let after_all = logs.last().map_or(0, |it| it.0 + 1);
        Self::new(progress.next.map_or(after_all, |(log, _)| log.0), logs)
    }

    fn new(below: u64, logs: &[Incarnation]) -> Self {
        let finished = logs.iter().map(|it| it.0).filter(|&it| it < below);
        let append = |crc, it: u64| crc32c::crc32c_append(crc, &it.to_le_bytes());
        Self {
            below: below.into(),
            crc: finished.fold(append(0, below), append).into(),
        }
    }

    /// Returns an incarnation below which the pass has finished all of `logs`, if that is known.
    pub(super) fn covers(self, logs: &[Incarnation]) -> Option<Incarnation> {
        let below = self.below.get();
        (Self::new(below, logs).crc == self.crc).then_some(Incarnation(below))
    }
}

impl Progress {
    pub(super) async fn write(self, checked: Checked, directory: &Path) -> io::Result<()> {
        let bytes = [self.to_raw().as_bytes(), checked.as_bytes()].concat();
        fs::write_unsynced(&directory.join(FILE_NAME), &bytes).await
    }

    /// Returns `None` if the file is missing, unreadable or invalid.
    pub(super) async fn read(directory: &Path) -> Option<(Self, Checked)> {
        let bytes = runtime::read_file(&directory.join(FILE_NAME), ByteCount::kib(64)).await;
        let bytes = bytes.ok()?;
        let (checked, _) =
            Checked::read_from_prefix(bytes.get(size_of::<RawProgress>()..)?).ok()?;
        Some((Self::from_bytes(&bytes)?, checked))
    }

    fn to_raw(self) -> RawProgress {
        let mut raw = RawProgress {
            magic: MAGIC,
            version: VERSION.into(),
            shards: u32::from(self.shards).into(),
            started: self.started.0.into(),
            completed: self.completed.unwrap_or(TimestampMs::NONE).0.into(),
            log: self.next.map_or(0, |(log, _)| log.0).into(),
            offset: self.next.map_or(-1, |(_, offset)| offset.get()).into(),
            crc: 0.into(),
        };
        raw.crc = checksum(0, &raw, &[]);
        raw
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (raw, _) = RawProgress::read_from_prefix(bytes).ok()?;
        let is_ours = raw.magic == MAGIC && raw.version.get() == VERSION;
        (is_ours && raw.crc == checksum(0, &raw, &[])).then_some(())?;
        Some(Self {
            shards: raw.shards.get().try_into().ok()?,
            started: TimestampMs(raw.started.get()),
            completed: Some(TimestampMs(raw.completed.get())).filter(|&it| it != TimestampMs::NONE),
            next: Offset::new(raw.offset.get()).map(|offset| (Incarnation(raw.log.get()), offset)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_file_is_read_and_corruption_is_rejected() {
        let progress = Progress {
            shards: 4,
            started: TimestampMs(1_700_000_000_000),
            completed: Some(TimestampMs(1_600_000_000_000)),
            next: Some((Incarnation(7), Offset::new(4_711).unwrap())),
        };
        let mut bytes = crate::golden::golden("scrubber_v1.bin", progress.to_raw().as_bytes());
        assert_eq!(Progress::from_bytes(&bytes), Some(progress));
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Progress::from_bytes(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert_eq!(Progress::from_bytes(&bytes[..length]), None);
        }
    }
}
