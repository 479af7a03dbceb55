//! Reads a log into an object for tiered storage, and compares the log with its tier.

use bytes::Bytes;
use record::{Batch, check_stored, crc_append_batch};
use types::{ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use super::handle::Log;
use super::read::{ReadLimits, ReadMode, ReadResult};
use crate::error::ReadError;
use crate::faults::Hole;
use crate::mutants::{self, Mutant};
use crate::object::{LastBatch, NewBlock, NewObject};
use crate::segment::{
    Continuity, FirstBatch, is_on_disk, segment_of, segments_version, truncation_point,
};
use crate::state::{Appends, LogState, Snapshot, TailBatch};
use crate::transactions::{Aborted, Event};

/// The limits of an object. A larger batch gets a block or an object of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectLimits {
    /// The maximum size of the batches.
    pub size_max: ByteCount,
    pub block_size_max: ByteCount,
}

impl Log {
    /// Copies the batches from the one that contains `from` on, up to `until` or the last stable
    /// offset. The object is empty if there are none.
    ///
    /// Every batch is verified, even if it comes from memory, because the object will replace all
    /// replicas. Damage becomes the log's fault, as for a read. Fails with
    /// [`ReadError::OutOfRange`] if the batches are deleted or truncated meanwhile.
    pub async fn read_object(
        &self,
        from: Offset,
        mut until: Offset,
        limits: ObjectLimits,
    ) -> Result<NewObject, ReadError> {
        self.load().await?;
        let truncations = self.core.state.borrow().truncations;
        if !mutants::is_on(Mutant::UploadAboveStable) {
            until = until.min(self.positions().last_stable);
        }
        self.durable_to(until).await?;
        let mut object = NewObject::empty(from, Bytes::new());
        while object.end < until
            && let Some(block) = self.next_block(&object, until, limits).await?
        {
            object.push(block);
        }
        let aborted = self.aborted_between(from, object.end).await?;
        let snapshot = {
            let state = self.core.state.borrow();
            let (start, end) = (state.offsets.start(), state.offsets.end());
            let is_there = start <= from && object.end <= end;
            if !is_there || !state.is_untruncated_below(object.end, truncations) {
                let offset = from;
                return Err(ReadError::OutOfRange { offset, start, end });
            }
            if let Some(hole) = state.open_holes().find(|_| state.lacks_producers()) {
                return Err(hole.error());
            }
            state_at(&state, object.end, &aborted)
        };
        for aborted in &aborted {
            if aborted.marker < object.end || !mutants::is_on(Mutant::AbortsByMarkerOnly) {
                object.push_aborted(aborted);
            }
        }
        object.state = Bytes::from(runtime::in_background(move || snapshot.to_bytes()).await);
        Ok(object)
    }

    /// Reads and verifies the block that continues `object`, if there is one and it fits.
    async fn next_block(
        &self,
        object: &NewObject,
        until: Offset,
        limits: ObjectLimits,
    ) -> Result<Option<NewBlock>, ReadError> {
        let (from, previous) = (object.end, object.last_batch);
        let room = ByteCount(limits.size_max.0.saturating_sub(object.size().0));
        let limits = ReadLimits {
            size_max: limits.block_size_max.min(room),
            until,
            first_batch: FirstBatch::Whole,
        };
        // Reading a file range would fill the page cache, and allocate on another thread.
        let mode = ReadMode::InMemory;
        let mut is_repeated = false;
        loop {
            let before = segments_version(&self.core);
            let read = self.read_with(from, limits, None, mode).await?;
            let Some(end) = read.end.filter(|_| read.size <= room || object.is_empty()) else {
                return Ok(None);
            };
            let continuity = Continuity::below(end, self.core.state.borrow().staged_end.has_gaps);
            let is_checked = read.checked == read.size;
            let bytes = match self.pieces_of(read).await?.as_slice() {
                [piece] if is_checked => piece.clone(),
                // A slow upload must not keep the memory of the tail alive.
                pieces => Bytes::from(pieces.concat()),
            };
            let check = move || check_block(bytes, is_checked, (from, end), previous, continuity);
            let block = runtime::in_background(check).await;
            let segment = {
                let state = &*self.core.state.borrow();
                // No checksum covers the epoch, and replicas compare their logs with it.
                let has_epoch = |it: &NewBlock| {
                    state.epochs.of_last_record(it.end) == Some(it.last_batch.epoch)
                };
                if let Some(block) = block.filter(has_epoch) {
                    return Ok(Some(block));
                }
                segment_of(state, from)
            };
            if segments_version(&self.core) == before && std::mem::replace(&mut is_repeated, true) {
                let position = 0;
                return Err(self.record_error(ReadError::Corrupt { segment, position }));
            }
        }
    }

    /// Returns the bytes of a read.
    pub(super) async fn pieces_of(&self, read: ReadResult) -> Result<Vec<Bytes>, ReadError> {
        let mut pieces = Vec::with_capacity(read.chunks.len());
        for chunk in read.chunks {
            let piece = chunk.read().await;
            pieces.push(piece.map_err(|error| self.record_error(error.into()))?);
        }
        Ok(pieces)
    }

    /// Lists the aborted transactions that overlap a range. Fails if damage may hide a marker.
    async fn aborted_between(&self, from: Offset, end: Offset) -> Result<Vec<Aborted>, ReadError> {
        while from < end && self.has_transactions() {
            while self.is_unscanned_from(from) {
                Box::pin(self.rescan_transactions()).await?;
            }
            let before = segments_version(&self.core);
            let found = Box::pin(self.overlapping(from, end)).await;
            if segments_version(&self.core) == before {
                let found =
                    found.and_then(|it| it.doubt.map_or(Ok(it.aborted), |it| Err(it.error())));
                return found.map_err(|error| self.record_error(error));
            }
        }
        Ok(Vec::new())
    }

    /// Returns the size of the batches from the one that contains `offset` on.
    ///
    /// This reads up to one index interval, unless a recent read or call ended at `offset`.
    pub async fn size_from(&self, offset: Offset) -> Result<ByteCount, ReadError> {
        self.load().await?;
        loop {
            let before = segments_version(&self.core);
            let (offset, cursor) = {
                let state = self.core.state.borrow();
                let offset = offset.max(state.offsets.start());
                if offset >= state.offsets.written() {
                    return Ok(ByteCount(
                        state.tail.from(offset).map(TailBatch::size).sum(),
                    ));
                }
                (offset, state.segments.cursor(offset))
            };
            let found = match cursor {
                Some(at) => Ok((at, offset)),
                None => Box::pin(truncation_point(&self.shared, &self.core, offset)).await,
            };
            if segments_version(&self.core) != before {
                continue;
            }
            let (at, first) = found.map_err(|error| self.record_error(error))?;
            let state = &mut *self.core.state.borrow_mut();
            if first == offset && is_on_disk(state, offset) {
                state.segments.save_cursor(offset, at);
            }
            let closed: u64 = state
                .segments
                .closed()
                .range(at.segment..)
                .map(|(_, size)| size)
                .sum();
            let size = closed + state.written_at.position + state.tail.size();
            return Ok(ByteCount(size.saturating_sub(at.position)));
        }
    }

    /// Returns the leader epoch of the last record below `offset`, unless it has been forgotten.
    ///
    /// Fails with [`ReadError::Corrupt`] if it depends on damaged batches.
    pub async fn epoch_before(&self, offset: Offset) -> Result<Option<LeaderEpoch>, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        // The last epoch and its start are known from the journal.
        let hides =
            |hole: &&Hole| hole.first < offset && offset <= hole.next.min(state.opened.epoch_start);
        match state.holes.iter().find(hides) {
            Some(hole) => Err(hole.error()),
            None => Ok(state.epochs.of_last_record(offset)),
        }
    }

    /// Returns the offset at which a loaded log has reached `epoch` or a later one, if it has.
    pub fn reached_at(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let state = self.core.state.borrow();
        let found = state.epochs.iter().find(|it| it.0 >= epoch);
        found.map(|it| it.1)
    }

    /// Returns whether all batches of some open transaction are below `end`.
    pub fn has_transaction_below(&self, end: Offset) -> bool {
        !open_below(&self.core.state.borrow(), end).is_empty()
    }

    /// Forgets the open transactions whose batches are all deleted and below `tiered_end`, as if the
    /// log had started from an object. A crash or a repair can bring them back.
    pub fn forget_tiered_transactions(&self, tiered_end: Offset) {
        let producers = {
            let state = self.core.state.borrow();
            open_below(&state, tiered_end.min(state.offsets.durable_start()))
        };
        if producers.is_empty() {
            return;
        }
        self.core.update(|state| {
            for producer in producers {
                state.transactions.remove_open(producer);
                state.producers.set_pinned(producer, false);
            }
            state.snapshots.expire();
        });
        self.shared.logs.recount_producers(&self.core);
        // This writes the next snapshot.
        self.shared.queues.enqueue_write_out(&self.core);
    }

    /// Reads the batch that has the offset before `offset`, if the log has one.
    pub async fn batch_before(&self, offset: Offset) -> Result<Option<LastBatch>, ReadError> {
        let positions = self.positions();
        let is_there = |last: &Offset| (positions.start..positions.end).contains(last);
        let Some(last) = Offset::new(offset.get() - 1).filter(is_there) else {
            return Ok(None);
        };
        let limits = ReadLimits {
            size_max: ByteCount(1),
            until: positions.end,
            first_batch: FirstBatch::Whole,
        };
        let pieces = self
            .pieces_of(
                self.read_with(last, limits, None, ReadMode::InMemory)
                    .await?,
            )
            .await?;
        Ok(pieces.first().and_then(|piece| {
            let (batch, _) = Batch::split_first(piece).ok()?;
            identity(&batch).filter(|_| batch.header().base_offset() < offset)
        }))
    }
}

/// Lists the producers whose open transaction is known to have no batch at or above `end`.
fn open_below(state: &LogState, end: Offset) -> Vec<ProducerId> {
    if state.appends != Appends::Open || state.lacks_transactions() || state.has_doubts() {
        return Vec::new();
    }
    let is_below = |&producer: &ProducerId| {
        let known = state.producers.get(producer);
        known
            .and_then(|it| it.batches.back())
            .is_some_and(|it| it.next <= end)
    };
    let open = state.transactions.open().take_while(|it| it.first < end);
    open.map(|it| it.producer).filter(is_below).collect()
}

/// Returns the state with which another replica can start at `end`.
fn state_at(state: &LogState, end: Offset, aborted: &[Aborted]) -> Snapshot {
    let mut snapshot = Snapshot {
        sequence: 0,
        truncations: 0,
        segment: end,
        position: 0,
        next: end,
        epochs: state.epochs.clone(),
        producers: state.producers.clone(),
        transactions: state.transactions.clone(),
    };
    snapshot.move_to(end);
    if mutants::is_on(Mutant::StateKeepsOpenTransactions) {
        for open in aborted.iter().filter(|it| it.marker >= end) {
            let event = Event::Data(open.producer, ProducerEpoch(0));
            let transactions = &mut snapshot.transactions;
            transactions.record(event, open.first, TimestampMs::NONE, end);
        }
    }
    snapshot
}

/// Returns a block if the batches are valid, follow `previous` and cover the given offsets.
/// `is_checked` says that their read from the disk has already verified their checksums.
fn check_block(
    bytes: Bytes,
    is_checked: bool,
    (mut next, end): (Offset, Offset),
    mut previous: Option<LastBatch>,
    continuity: Continuity,
) -> Option<NewBlock> {
    let (mut rest, mut crc, mut max_timestamp) = (&bytes[..], 0, TimestampMs::NONE);
    while !rest.is_empty() {
        let batch;
        (batch, rest) = Batch::split_first(rest).ok()?;
        let (first, after) = (batch.header().base_offset(), end_of(&batch)?);
        let own = identity(&batch)?;
        let rule = match previous {
            Some(previous) => continuity.after(next, previous.epoch),
            None => continuity.containing(next),
        };
        let is_valid =
            (is_checked || check_stored(batch).is_ok() || mutants::is_on(Mutant::UploadUnchecked))
                && rule.allows(first..after, own.epoch);
        if !is_valid {
            return None;
        }
        if batch.header().record_count() > 0 {
            max_timestamp = max_timestamp.max(batch.header().max_timestamp());
        }
        (next, previous, crc) = (after, Some(own), crc_append_batch(crc, batch.bytes()));
    }
    continuity.reaches(next, end).then_some(NewBlock {
        bytes,
        crc,
        end: next,
        max_timestamp,
        last_batch: previous?,
    })
}

/// Returns the end offset in a header that may be damaged.
fn end_of(batch: &Batch<'_>) -> Option<Offset> {
    let count = i64::from(batch.header().last_offset_delta()) + 1;
    Offset::new(batch.header().base_offset().get().checked_add(count)?)
}

fn identity(batch: &Batch<'_>) -> Option<LastBatch> {
    let header = batch.header();
    Some(LastBatch {
        epoch: header.leader_epoch()?,
        crc: header.original_crc().unwrap_or(0),
    })
}
