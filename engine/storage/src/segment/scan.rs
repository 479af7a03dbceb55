//! Scans the batches of a segment file from a known position.

use std::io;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use record::{
    BATCH_HEADER_SIZE, Batch, BatchHeader, CheckedBatch, Malformed, Producer, StreamingCheck,
    check_stored,
};
use runtime::{Caching, Digest, File, ReadBuffer, Unchecked};
use thiserror::Error;
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::continuity::{Continuity, Jump, NextBatch};
use super::offsets::{KnownOffsets, OffsetCheck};
use super::placeholder::Marker;
use crate::disk::{read_prefix, readable_len};
use crate::error::ReadError;
use crate::faults::Hole;
use crate::index::{Around, Boundary, Entry, Indexed};
use crate::shared::Shared;
use crate::transactions::Event;

/// The default size of one read, in bytes.
const PIECE_SIZE: u64 = 256 * 1024;

/// A larger batch is validated in pieces of this size, and never held in memory as a whole.
const HELD_SIZE_MAX: u64 = 1024 * 1024;

/// A smaller read is a lookup, which does not wait for the disk's budget.
const SCHEDULED_SIZE_MIN: u64 = 64 * 1024;

/// The reason why a scan stopped early.
#[derive(Debug, Error)]
pub(crate) enum ScanError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// There is no valid and readable batch that continues the log at this position.
    #[error("no valid batch at byte {position}")]
    Damaged { position: u64 },
}

impl ScanError {
    /// Converts the error to a [`ReadError`] for the given segment.
    pub(crate) fn in_segment(self, segment: Offset) -> ReadError {
        match self {
            Self::Io(error) => error.into(),
            Self::Damaged { position } => ReadError::Corrupt { segment, position },
        }
    }
}

/// A batch that a scan has validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    pub(crate) position: u64,
    pub(crate) first: Offset,
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// The value in the header. For an empty batch it refers to the removed records.
    pub(crate) max_timestamp: TimestampMs,
    pub(crate) producer: Option<Producer>,
    pub(crate) event: Option<Event>,
    /// Whether compaction has removed all its records.
    pub(crate) is_empty: bool,
    /// See [`BatchHeader::original_crc`].
    pub(crate) original_crc: Option<u32>,
}

impl Found {
    pub(crate) fn indexed(&self) -> Indexed {
        let max_timestamp = if self.is_empty {
            TimestampMs::NONE
        } else {
            self.max_timestamp
        };
        Indexed {
            offset: self.first,
            next: self.next,
            position: self.position,
            max_timestamp,
            epoch: self.epoch,
        }
    }
}

/// The two other records of a batch's leader epoch, which its checksum does not cover.
pub(crate) trait KnownEpochs {
    /// Returns the epoch of the record before `end` in the log's history.
    fn in_history(&self, end: Offset) -> Option<LeaderEpoch>;

    /// Returns the index entry that has the epoch at a position.
    fn in_index(&self, position: u64) -> Pin<Box<dyn Future<Output = Option<Entry>> + '_>>;
}

/// A log that is being loaded has no history yet.
impl KnownEpochs for &[Entry] {
    fn in_history(&self, _end: Offset) -> Option<LeaderEpoch> {
        None
    }

    fn in_index(&self, position: u64) -> Pin<Box<dyn Future<Output = Option<Entry>> + '_>> {
        let around = Around::of(self, |entry| entry.position <= position);
        Box::pin(std::future::ready(around.last))
    }
}

/// Returns whether a batch is known to have another epoch. Unless it has an index entry of its own,
/// both records must agree, because the history may lack batches that a repair has restored, and an
/// index may be incomplete.
pub(super) async fn is_epoch_refuted(
    known: &dyn KnownEpochs,
    position: u64,
    end: Offset,
    epoch: LeaderEpoch,
) -> bool {
    let expected = known.in_history(end);
    if expected == Some(epoch) {
        return false;
    }
    known.in_index(position).await.is_some_and(|entry| {
        entry.epoch != epoch && (entry.position == position || expected == Some(entry.epoch))
    })
}

/// Reads bytes that will be checked and then sent. They end before the first unreadable block.
pub(crate) async fn read_to_send(
    file: &File,
    position: u64,
    len: usize,
    caching: Caching,
) -> io::Result<Unchecked> {
    if readable_len(file, position, len) == len {
        match file.read_unchecked(position, len, caching).await {
            Err(error) if runtime::is_unreadable(&error) => {}
            read => return read,
        }
    }
    let prefix = read_prefix(file, position, len).await?;
    Ok(Unchecked::direct(prefix.into_bytes(), position))
}

/// Scans batches. Each must be complete, have a correct checksum and a base offset that can follow
/// the previous batch, and not have a lower epoch than that batch.
pub(crate) struct Scanner<'a> {
    file: &'a File,
    /// The position of the next batch.
    position: u64,
    /// The position at which the scan ends.
    end: u64,
    next: Offset,
    epoch: LeaderEpoch,
    epoch_max: Option<LeaderEpoch>,
    continuity: Continuity,
    piece: Option<(u64, ReadBuffer)>,
    piece_size: u64,
    known_epochs: Option<&'a dyn KnownEpochs>,
    offsets: Option<Rc<OffsetCheck<'a>>>,
    /// Set if a batch that is validated in pieces will be sent from the file.
    sending: Option<Caching>,
    digests: Vec<Digest>,
    scheduler: Option<&'a Shared>,
}

impl<'a> Scanner<'a> {
    /// Starts a scan at `position`, where the batch with base offset `next` is expected. In a log
    /// with gaps ([`Scanner::with_continuity`]), the base offset may be higher.
    ///
    /// `epoch` is the lowest valid epoch. A batch with an older one is no longer part of the log.
    pub(crate) fn new(
        file: &'a File,
        position: u64,
        end: u64,
        next: Offset,
        epoch: LeaderEpoch,
    ) -> Self {
        Self {
            file,
            position,
            end,
            next,
            epoch,
            epoch_max: None,
            continuity: Continuity::Gapless,
            piece: None,
            piece_size: PIECE_SIZE,
            known_epochs: None,
            offsets: None,
            sending: None,
            digests: Vec::new(),
            scheduler: None,
        }
    }

    /// Makes large reads wait for the disk's budget.
    pub(crate) fn with_scheduler(mut self, shared: &'a Shared) -> Self {
        self.scheduler = Some(shared);
        self
    }

    /// Sets whether offset gaps are allowed.
    pub(crate) fn with_continuity(mut self, continuity: Continuity) -> Self {
        self.continuity = continuity;
        self
    }

    /// Treats a batch with a later epoch than `latest` as damaged, since the checksum does not
    /// cover the epoch.
    pub(crate) fn with_epoch_max(mut self, latest: LeaderEpoch) -> Self {
        self.epoch_max = Some(latest);
        self
    }

    /// Treats a batch as damaged if its epoch is known to be another.
    pub(crate) fn with_known_epochs(mut self, known: &'a dyn KnownEpochs) -> Self {
        self.known_epochs = Some(known);
        self
    }

    /// Treats a batch as damaged if the index has another base offset for it. The continuity must
    /// already be set.
    pub(crate) fn with_known_offsets(mut self, index: &'a dyn KnownOffsets) -> Self {
        self.offsets = OffsetCheck::new(self.file, index, self.continuity).map(Rc::new);
        self
    }

    /// Returns whether the scan has stopped in damage that only the next index entry shows.
    pub(crate) fn is_in_refuted_span(&self) -> bool {
        self.offsets.as_ref().is_some_and(|it| it.is_span_refuted())
    }

    /// Keeps the digests of the batches that are too large to hold in memory.
    pub(super) fn with_digests(mut self, caching: Caching) -> Self {
        self.sending = Some(caching);
        self
    }

    /// Returns the digests of the valid batches since the last call.
    pub(super) fn take_digests(&mut self) -> Vec<Digest> {
        std::mem::take(&mut self.digests)
    }

    /// Limits the read size to `size` bytes, for short scans.
    pub(crate) fn with_piece_size(mut self, size: u64) -> Self {
        self.piece_size = size.clamp(4096, PIECE_SIZE);
        self
    }

    /// Returns the position after the last batch found.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the offset after the last batch found.
    pub(crate) fn next_offset(&self) -> Offset {
        self.next
    }

    /// Returns the next batch, or `None` at the end. On an error the position is unchanged.
    pub(crate) async fn next(&mut self) -> Result<Option<Found>, ScanError> {
        let found = self.next_with(|_| ()).await?;
        Ok(found.map(|(found, _)| found))
    }

    /// Like [`Scanner::next`], but also calls `visit` on the batch, unless it is too large to hold
    /// in memory.
    pub(crate) async fn next_with<T>(
        &mut self,
        visit: impl FnOnce(&CheckedBatch<'_>) -> T,
    ) -> Result<Option<(Found, Option<T>)>, ScanError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let position = self.position;
        let damaged = || ScanError::Damaged { position };
        let size = self.batch_size().await?.ok_or_else(damaged)?;
        if size > HELD_SIZE_MAX {
            let found = Box::pin(self.check_in_pieces(size)).await?;
            return Ok(Some((found, None)));
        }
        if !self.is_buffered(size) {
            self.read(size.max(self.piece_size)).await?;
        }
        let bytes = self.bytes().get(..ByteCount(size).as_usize());
        let batch = Batch::parse(bytes.ok_or_else(damaged)?).map_err(|_| damaged())?;
        let checked = check_stored(batch).map_err(|_| damaged())?;
        let found = self.accept(checked.header(), checked.offset_count());
        let mut found = found.ok_or_else(damaged)?;
        if checked.header().attributes().is_control() {
            found.event = Event::of(&batch);
        }
        self.check_jump(&found, size).await?;
        let visited = visit(&checked);
        self.advance(&found, size);
        runtime::yield_if_due().await;
        Ok(Some((found, Some(visited))))
    }

    /// Validates the batch of `size` bytes at the current position in pieces. Its header must
    /// already be buffered.
    async fn check_in_pieces(&mut self, size: u64) -> Result<Found, ScanError> {
        let damaged = || ScanError::Damaged {
            position: self.position,
        };
        let header = *BatchHeader::read(self.bytes()).map_err(|_| damaged())?;
        let mut check = StreamingCheck::new(&header);
        let mut checked = 0;
        let mut digests = Vec::new();
        let caching = self.sending.unwrap_or(Caching::Never);
        while checked < size {
            let piece_size = ByteCount(HELD_SIZE_MAX.min(size - checked));
            let position = self.position + checked;
            self.admit(piece_size.0).await;
            let piece = read_to_send(self.file, position, piece_size.as_usize(), caching).await?;
            // The checksum does not cover all of the header, which has now been read twice.
            let has_changed = checked == 0
                && piece.bytes.get(..BATCH_HEADER_SIZE) != self.bytes().get(..BATCH_HEADER_SIZE);
            if piece.bytes.len() < piece_size.as_usize() || has_changed {
                return Err(damaged());
            }
            check.add(&piece.bytes);
            digests.extend(self.sending.map(|_| piece.digest(crc32c::crc32c)));
            checked += piece_size.0;
            runtime::yield_if_due().await;
        }
        let offset_count = check.finish().map_err(|_| damaged())?;
        let found = self.accept(&header, offset_count).ok_or_else(damaged)?;
        self.check_jump(&found, size).await?;
        self.advance(&found, size);
        self.digests.append(&mut digests);
        Ok(found)
    }

    /// Reads and validates the whole of the last batch found, regardless of its size.
    pub(crate) async fn read_again(&self, found: &Found) -> Result<Bytes, ScanError> {
        let mut bytes = Vec::with_capacity(ByteCount(self.position - found.position).as_usize());
        for position in (found.position..self.position).step_by(ByteCount(HELD_SIZE_MAX).as_usize())
        {
            let size = ByteCount(HELD_SIZE_MAX.min(self.position - position));
            bytes.extend_from_slice(&read_prefix(self.file, position, size.as_usize()).await?);
        }
        let checked = Batch::parse(&bytes)
            .ok()
            .and_then(|it| check_stored(it).ok());
        let identity = checked.map(|it| (it.base_offset(), it.header().leader_epoch()));
        if identity != Some((found.first, Some(found.epoch))) {
            let position = found.position;
            return Err(ScanError::Damaged { position });
        }
        Ok(bytes.into())
    }

    /// Describes the valid batch at the current position. Returns `None` if its offset or epoch
    /// does not continue the log.
    fn accept(&self, header: &BatchHeader, offset_count: u32) -> Option<Found> {
        let (first, epoch) = (header.base_offset(), header.leader_epoch()?);
        let next = first.advance(offset_count);
        let continues = self.rule().allows(first..next, epoch);
        continues.then(|| Found {
            position: self.position,
            first,
            next,
            epoch,
            max_timestamp: header.max_timestamp(),
            producer: Producer::of(header),
            event: Event::of_data(header),
            is_empty: header.record_count() == 0,
            original_crc: header.original_crc(),
        })
    }

    fn rule(&self) -> NextBatch {
        self.continuity
            .after(self.next, self.epoch)
            .with_epoch_max(self.epoch_max)
    }

    /// Checks the batch of `size` bytes at the current position against the known offsets and
    /// epochs, and against the next batch if it makes a [`Jump`].
    async fn check_jump(&self, found: &Found, size: u64) -> Result<(), ScanError> {
        let (position, before) = (self.position, (self.next, self.epoch));
        if let Some(offsets) = &self.offsets
            && offsets.refutes(position, self.bytes()).await?
        {
            return Err(ScanError::Damaged { position });
        }
        if let Some(known) = self.known_epochs
            && is_epoch_refuted(known, position, found.next, found.epoch).await
        {
            return Err(ScanError::Damaged { position });
        }
        let jump = Jump::of(before, (found.first, found.next), found.epoch);
        let Some(jump) = jump.filter(|_| position + size < self.end) else {
            return Ok(());
        };
        let held = self.bytes().get(ByteCount(size).as_usize()..);
        let is_damaged = match held.filter(|held| held.len() >= BATCH_HEADER_SIZE) {
            Some(after) => jump.is_refuted_by(after),
            None => jump
                .is_refuted_by(&read_prefix(self.file, position + size, BATCH_HEADER_SIZE).await?),
        };
        if is_damaged {
            return Err(ScanError::Damaged { position });
        }
        Ok(())
    }

    /// Advances past a batch.
    fn advance(&mut self, found: &Found, size: u64) {
        self.position += size;
        self.next = found.next;
        self.epoch = found.epoch;
    }

    /// Returns whether the next batch is damaged, without advancing.
    pub(crate) async fn is_at_damage(&mut self) -> Result<bool, ScanError> {
        let before = (self.position, self.next, self.epoch);
        let found = self.next().await;
        (self.position, self.next, self.epoch) = before;
        match found {
            Err(ScanError::Damaged { .. }) => Ok(true),
            other => other.map(|_| false),
        }
    }

    /// Continues at a known batch boundary, or at the end.
    pub(crate) fn skip_to(&mut self, known: Boundary) {
        self.next = known.offset;
        self.position = known.position;
    }

    /// Skips the damage at the current position, at most up to the batch boundary `known`.
    pub(crate) async fn skip_hole(
        &mut self,
        segment: Offset,
        known: Boundary,
    ) -> Result<Hole, ReadError> {
        let (first, position) = (self.next, self.position);
        let is_skipped = position < self.end && {
            let skipped = self.skip_damage(known).await;
            skipped.map_err(|it| it.in_segment(segment))?.is_some()
        };
        if !is_skipped {
            self.skip_to(known);
        }
        Ok(Hole {
            segment,
            position,
            first,
            next: self.next,
            found_at: runtime::now(),
        })
    }

    /// Skips to the first valid batch after damage, if the sizes and record counts in the damaged
    /// headers are plausible. Returns the size of the damage. A gap after the damage counts as
    /// damaged too, because the records may belong there.
    ///
    /// `known` is a later batch boundary or the end of the segment, and the scan must arrive
    /// exactly there. Otherwise a corrupt size could lead into a record in which a client has
    /// embedded batches.
    pub(crate) async fn skip_damage(&mut self, known: Boundary) -> Result<Option<u64>, ScanError> {
        let start = self.position;
        let Some(end) = self.announced_end().await? else {
            return Ok(None);
        };
        // Batches that contradict the damaged header are skipped with it, because either of them
        // could be wrong.
        let claimed = BatchHeader::read(self.bytes()).ok();
        let claimed = claimed.and_then(BatchHeader::leader_epoch);
        let claimed = claimed.filter(|&epoch| self.rule().allows_epoch(epoch));
        let epoch = claimed.unwrap_or(self.epoch);
        let ahead = Scanner::new(self.file, end.position, known.position, end.offset, epoch);
        let mut ahead = ahead.with_continuity(self.continuity);
        ahead.epoch_max = self.epoch_max;
        ahead.known_epochs = self.known_epochs;
        ahead.offsets.clone_from(&self.offsets);
        let mut valid = None;
        loop {
            match ahead.next().await {
                Ok(Some(found)) => {
                    valid = valid.or_else(|| Some(Boundary::new(found.first, found.position)));
                }
                Ok(None) => break,
                Err(ScanError::Damaged { .. }) => match ahead.announced_end().await? {
                    Some(end) => ahead.skip_to(end),
                    None => return Ok(None),
                },
                Err(error) => return Err(error),
            }
        }
        if ahead.position != known.position || !self.continuity.reaches(ahead.next, known.offset) {
            return Ok(None);
        }
        self.skip_to(valid.unwrap_or(known));
        Ok(Some(self.position - start))
    }

    /// Returns the end of the batch at the current position according to its header, or `None` if
    /// the header is implausible.
    async fn announced_end(&mut self) -> Result<Option<Boundary>, ScanError> {
        let size = self.batch_size().await?;
        if let Some(marker) = Marker::parse(self.bytes()).filter(|_| self.position == 0) {
            return Ok(Some(marker.end()));
        }
        let Some(size) = size else {
            return Ok(None);
        };
        let Ok(header) = BatchHeader::read(self.bytes()) else {
            return Ok(None);
        };
        let last_delta = u32::try_from(header.last_offset_delta());
        let count = last_delta.ok().and_then(|last| last.checked_add(1));
        let end_from = |first: Offset| Offset::new(first.get().checked_add(count?.into())?);
        // After a gap, only the header gives the batch's base offset.
        let announced = Some(header.base_offset()).filter(|&first| {
            end_from(first).is_some_and(|next| self.rule().allows_offsets(first..next))
        });
        let next = end_from(announced.unwrap_or(self.next));
        Ok(next.map(|next| Boundary::new(next, self.position + size)))
    }

    /// Returns the size of the batch at the current position according to its header, or `None` if
    /// the header is invalid.
    async fn batch_size(&mut self) -> Result<Option<u64>, ScanError> {
        if !self.is_buffered(ByteCount::from(BATCH_HEADER_SIZE).0) {
            self.read(self.piece_size).await?;
        }
        let size = match BatchHeader::read(self.bytes()) {
            Ok(header) => ByteCount::from(header.total_size()).0,
            Err(Malformed::HeaderTruncated { .. } | _) => return Ok(None),
        };
        let fits = size <= self.end - self.position && size <= FRAME_SIZE_MAX.0;
        Ok(fits.then_some(size))
    }

    /// Returns whether `size` bytes are buffered at the current position.
    fn is_buffered(&self, size: u64) -> bool {
        ByteCount::of(self.bytes()).0 >= size
    }

    /// Returns the buffered bytes from the current position on.
    fn bytes(&self) -> &[u8] {
        let Some((start, piece)) = &self.piece else {
            return &[];
        };
        let skipped = self.position.checked_sub(*start);
        let skipped = skipped.and_then(|skipped| usize::try_from(skipped).ok());
        skipped
            .and_then(|skipped| piece.get(skipped..))
            .unwrap_or(&[])
    }

    async fn admit(&self, size: u64) {
        if let Some(shared) = self.scheduler.filter(|_| size >= SCHEDULED_SIZE_MIN) {
            shared.admit_read(size).await;
        }
    }

    async fn read(&mut self, size: u64) -> Result<(), ScanError> {
        let size = size.min(self.end - self.position);
        self.admit(size).await;
        let piece = read_prefix(self.file, self.position, ByteCount(size).as_usize()).await?;
        self.piece = Some((self.position, piece));
        Ok(())
    }
}
