//! Putting back what is damaged in a closed segment, from batches of another replica.
//!
//! The segment is written anew: sound batches as they are, and in the place of damaged ones what was found. The
//! new file takes the place of the old one as that of a compaction does.

use std::io;

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, BatchHeader, Batches, Producer, check_stored};
use runtime::File;
use thiserror::Error;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::commit::{Cause, Compacted};
use super::compactor::closed_segments;
use super::output::Output;
use super::plan::Segment;
use crate::error::{Error, Offline, ReadError};
use crate::health;
use crate::index::{Entry, IndexTail, Indexed};
use crate::layout::compacted_name;
use crate::log::Log;
use crate::names::remove_if_there;
use crate::producers::{ProducerBatch, Producers};
use crate::segment::{ScanError, Scanner, Succession};

/// What another replica has from some offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundBatches {
    /// Whole batches in offset order, as they are stored.
    pub batches: Bytes,
    /// Batches that begin below it are all there, unless compaction has removed them.
    pub next: Offset,
    /// Below it compaction may have removed tombstones.
    pub tombstones_removed: Offset,
}

/// Why a segment is as it was.
#[derive(Debug, Error)]
pub enum RepairError {
    /// It takes appends, or its records are not committed yet.
    #[error("the segment is still in use")]
    InUse,
    /// Somebody truncated the log, deleted the segment or compacted it meanwhile.
    #[error("the log has other segments by now")]
    Changed,
    #[error("no other replica has the records from offset {from} on")]
    NotFound { from: Offset },
    /// What a tombstone deleted here could come back.
    #[error("the other replicas have compacted the records from offset {from} on differently")]
    Compacted { from: Offset },
    #[error("the disk is full")]
    NoRoom,
    #[error(transparent)]
    Offline(#[from] Offline),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Error> for RepairError {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::NoRoom,
            error => ReadError::Io(io::Error::other(error)).into(),
        }
    }
}

impl From<ScanError> for Stop {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Io(error) => Self::Read(error),
            ScanError::Damaged { .. } => Self::Read(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Why a new file was not finished.
enum Stop {
    Write(io::Error),
    Read(io::Error),
    NotFound(Offset),
    Compacted(Offset),
}

impl Log {
    /// Returns the segment in which damage was met last, if it is still there, or another damaged one.
    pub fn damaged_segment(&self) -> Option<Offset> {
        health::damaged_segment(&self.core)
    }

    /// Writes a damaged segment anew. `find` returns what another replica has from the first offset on, of what
    /// lies below the second; `None` if none has it.
    ///
    /// *Errors*: [`RepairError`]; nothing has changed then.
    pub async fn repair<F>(&self, base: Offset, find: F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        self.close_segment(base).await?;
        let (truncations, edition) = {
            let state = core.state.borrow();
            (state.truncations, state.edition)
        };
        let segments = closed_segments(core).into_iter();
        let segment = segments.into_iter().find(|segment| segment.base == base);
        let segment = segment.ok_or(RepairError::InUse)?;
        let opened = shared.files.open(&shared.layout, &core.id, base).await;
        let file = opened.map_err(ReadError::Io)?;

        let number = shared.next_file_number();
        let directory = shared.layout.log(&core.id);
        let path = directory.join(compacted_name(base, number));
        let created = Output::create(shared, path.clone()).await;
        let write_failed = |error: io::Error| {
            if runtime::is_disk_full(&error) {
                return RepairError::NoRoom;
            }
            let offline = core.check_online().err();
            offline
                .unwrap_or_else(|| shared.fail_log(core, "repair", &error))
                .into()
        };
        let mut rewriting = Rewriting::new(self, segment, created.map_err(write_failed)?);
        if let Err(stop) = rewriting.run(&file.file, find).await {
            rewriting.output.discard().await.map_err(write_failed)?;
            return Err(match stop {
                Stop::Write(error) => write_failed(error),
                Stop::Read(error) => ReadError::Io(error).into(),
                Stop::NotFound(from) => RepairError::NotFound { from },
                Stop::Compacted(from) => RepairError::Compacted { from },
            });
        }
        let Rewriting {
            output,
            mut index,
            length,
            producers,
            offset_count,
            ..
        } = rewriting;
        output.finish().await.map_err(write_failed)?;
        let synced = runtime::sync_dir(&directory).await;
        synced.map_err(write_failed)?;
        index.close(segment.next, length);
        let repaired = Compacted {
            group: vec![segment],
            number,
            length,
            index: index.pending,
            tombstones: Offset::ZERO,
            // Only if it has any: a log that accepts gaps notices fewer damaged base offsets.
            has_gaps: offset_count < segment.next.get() - base.get(),
            truncations,
            cause: Cause::Repair { edition },
        };
        if !repaired.commit(shared, core).await? {
            let removed = remove_if_there(&path).await;
            removed.map_err(write_failed)?;
            return Err(RepairError::Changed);
        }
        self.fill_holes(segment, &repaired.index, producers);
        health::note_rewritten(shared, core, base..=base);
        shared
            .counters
            .count(|counters| counters.repaired_segments += 1);
        Ok(())
    }

    /// Takes in the epochs and the producers of a repaired segment, if some were missed when the past was loaded.
    fn fill_holes(&self, segment: Segment, index: &[Entry], producers: Producers) {
        {
            let state = &mut *self.core.state.borrow_mut();
            if !state.holes.fill(segment.base) {
                return;
            }
            let batches = index.iter().filter(|entry| entry.offset < segment.next);
            state
                .epochs
                .merge(batches.map(|entry| (entry.epoch, entry.offset)));
            state.producers.merge(producers);
            state.snapshots.expire();
        }
        self.shared.recount_producers(&self.core);
    }
}

/// The new file of a segment while it is written.
struct Rewriting {
    segment: Segment,
    has_gaps: bool,
    /// Whether batches of others may be missing.
    may_have_gaps: bool,
    tombstones_removed: Offset,
    interval: u64,
    output: Output,
    index: IndexTail,
    length: u64,
    /// How many offsets its batches cover.
    offset_count: i64,
    next: Offset,
    epoch: LeaderEpoch,
    epoch_max: LeaderEpoch,
    producers: Producers,
}

impl Rewriting {
    fn new(log: &Log, segment: Segment, output: Output) -> Self {
        let state = log.core.state.borrow();
        let has_gaps = state.placed_end.has_gaps;
        Self {
            segment,
            has_gaps,
            may_have_gaps: has_gaps || state.config.compaction.is_some(),
            tombstones_removed: state.placed_end.tombstones_removed,
            interval: state.config.index_interval.0.max(1),
            output,
            index: IndexTail::default(),
            length: 0,
            offset_count: 0,
            next: segment.base,
            epoch: LeaderEpoch::ZERO,
            epoch_max: state.epochs.latest().0,
            producers: Producers::default(),
        }
    }

    async fn run<F>(&mut self, file: &File, find: F) -> Result<(), Stop>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let Segment { base, next, length } = self.segment;
        let scanner = Scanner::new(file, 0, length, base, LeaderEpoch::ZERO);
        let mut scanner = scanner
            .with_succession(Succession::below(next, self.has_gaps))
            .with_epoch_max(self.epoch_max);
        loop {
            let copy = |batch: &record::CheckedBatch<'_>| Bytes::copy_from_slice(batch.bytes());
            match scanner.next_with(copy).await {
                Ok(Some((found, bytes))) => {
                    let bytes = match bytes {
                        Some(bytes) => bytes,
                        None => scanner.read_again(&found).await?,
                    };
                    self.put(&bytes, found.indexed(), found.next).await?;
                }
                Ok(None) => break,
                Err(ScanError::Io(error)) => return Err(Stop::Read(error)),
                Err(ScanError::Damaged { position }) => {
                    let from = scanner.next_offset();
                    let former = checksum_at(file, position).await?;
                    let size = scanner.pass_damage((next, length)).await?;
                    let until = size.map_or(next, |_| scanner.next_offset());
                    let former = former.filter(|_| size.is_some());
                    self.replace(from, until, former, &find).await?;
                    if size.is_none() {
                        // Where the next sound batch starts cannot be told.
                        break;
                    }
                }
            }
        }
        let is_whole = Succession::below(next, self.may_have_gaps).reaches(self.next, next);
        if is_whole {
            Ok(())
        } else {
            Err(Stop::NotFound(self.next))
        }
    }

    /// Writes what is found of the offsets from `from` to `until`. `former` is the checksum of the batch that was
    /// there, if it is one batch.
    async fn replace<F>(
        &mut self,
        from: Offset,
        until: Offset,
        former: Option<u32>,
        find: &F,
    ) -> Result<(), Stop>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let succession = Succession::below(until, self.may_have_gaps);
        let mut asked = from;
        while asked < until {
            let found = find(asked, until).await;
            let found = found.filter(|found| found.next > asked);
            let found = found.ok_or(Stop::NotFound(asked))?;
            for batch in Batches::new(&found.batches) {
                let checked = batch.ok().and_then(|batch| check_stored(batch).ok());
                let checked = checked.ok_or(Stop::NotFound(asked))?;
                let header = checked.header();
                let (first, next) = (checked.base_offset(), checked.end_offset());
                let epoch = header.leader_epoch().filter(|&epoch| epoch >= self.epoch);
                let epoch = epoch.filter(|_| succession.allows(self.next, first, next));
                let epoch = epoch.ok_or(Stop::NotFound(asked))?;
                // Of two logs that lack tombstones, each may have records that the other has deleted.
                let removed = found.tombstones_removed.max(self.tombstones_removed);
                if removed > from && former != Some(header.crc()) {
                    return Err(Stop::Compacted(from));
                }
                let is_empty = header.record_count() == 0;
                let indexed = Indexed {
                    offset: first,
                    position: self.length,
                    max_timestamp: if is_empty {
                        TimestampMs::NONE
                    } else {
                        header.max_timestamp()
                    },
                    epoch,
                };
                self.put(checked.bytes(), indexed, next).await?;
            }
            if !succession.reaches(self.next, found.next.min(until)) {
                return Err(Stop::NotFound(self.next));
            }
            asked = found.next;
        }
        Ok(())
    }

    async fn put(&mut self, bytes: &[u8], batch: Indexed, next: Offset) -> Result<(), Stop> {
        let position = self.length;
        self.index
            .note(&Indexed { position, ..batch }, self.interval);
        self.output.write(bytes).await.map_err(Stop::Write)?;
        self.length += ByteCount::of(bytes).0;
        self.offset_count += next.get() - batch.offset.get();
        (self.next, self.epoch) = (next, batch.epoch);
        if let Ok(header) = BatchHeader::read(bytes)
            && let Some(producer) = Producer::of(header)
        {
            let newest = header.max_timestamp();
            let batch = ProducerBatch::of(&producer, batch.offset, next, newest);
            self.producers.note(&producer, batch, newest);
        }
        Ok(())
    }
}

/// Returns the checksum that the batch at a position should have, by its header.
async fn checksum_at(file: &File, position: u64) -> Result<Option<u32>, Stop> {
    let read = file.read_at(position, BATCH_HEADER_SIZE).await;
    let read = read.map_err(Stop::Read)?;
    Ok(BatchHeader::read(&read).ok().map(BatchHeader::crc))
}
