//! A replica's part in repairs: it sends clients elsewhere, and offers its batches to other replicas.

use storage::{FirstBatch, FoundBatches, ReadError, ReadLimits};
use types::{ByteCount, LeaderEpoch, Offset};

use super::damage_state::Listing;
use super::handle::{Partition, PartitionError};
use super::role::Role;
use crate::mutants::{Mutant, is_on};

/// The size limit of one read for a peer that is repairing its log. At least one batch is returned.
const BATCHES_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The contents of a replica at the beginning of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    Committed(FoundBatches),
    /// The batches are above the high watermark, which lags on a follower that cannot fetch.
    Unconfirmed(FoundBatches),
    /// The replica can read nothing below this offset. The records had at least this epoch.
    Absent(Offset, LeaderEpoch),
}

impl Partition {
    /// Replaces an error for damage with one that every client retries after it has looked for the
    /// leader, as long as a repair or another leader can be expected to help.
    #[cold]
    pub(super) fn redirect_from_damage(&self, error: PartitionError) -> PartitionError {
        let is_damage = matches!(error, PartitionError::Read(ReadError::Corrupt { .. }));
        if !is_damage || !self.is_replicated() || self.log.damaged_segment().is_none() {
            return error;
        }
        self.damage.is_awaited.set(true);
        if self.damage.is_reported.get() || is_on(Mutant::DamageShownToClients) {
            return error;
        }
        PartitionError::NotLeader
    }

    /// Looks for missing files. Fails if empty batches would hide records of the object store.
    pub(crate) async fn prepare_recovery(&self) -> Result<(), PartitionError> {
        self.log.inspect_files().await?;
        if self.has_tiered_damage() {
            self.wake_tiering();
            return Err(PartitionError::NotAvailable);
        }
        Ok(())
    }

    /// Lets the repair task drop the offsets that were listed. The command of an earlier release asks
    /// for no list, so that task then makes one.
    pub(super) async fn accept_loss(&self, list: Option<i64>) -> Result<(), PartitionError> {
        self.prepare_recovery().await?;
        let listing = match list {
            None => Box::new(Listing::begin(&self.log)),
            Some(id) => (self.damage.listing.borrow_mut())
                .take_if(|it| it.id == id && it.is_complete(&self.log))
                .ok_or(PartitionError::NotAvailable)?,
        };
        // Only that task tells the log, because an attempt that it has suspended may still be running.
        if self.log.damaged_segment().is_some() {
            self.damage.accepted.replace(Some(listing));
        }
        Ok(())
    }

    /// Reads the beginning of a range for another replica. An error means that this replica may have
    /// the records. Only `reads_again` determines the extent of damage.
    pub(super) async fn offer(
        &self,
        from: Offset,
        until: Offset,
        reads_again: bool,
        whole_blocks: bool,
    ) -> Result<Offer, PartitionError> {
        if self.damage.has_conflict.get() && self.role() == Role::Follower {
            return Err(PartitionError::NotAvailable);
        }
        let positions = self.log.positions();
        if from < positions.start {
            return Ok(Offer::Absent(positions.start, LeaderEpoch::ZERO));
        }
        if from >= positions.end || (until > positions.end && is_on(Mutant::PartialCopyIgnored)) {
            return Ok(Offer::Absent(until, LeaderEpoch::ZERO));
        }
        if reads_again {
            let piece = self.log.verify(from).await?;
            if matches!(piece.damage, Some((first, ReadError::Corrupt { .. })) if first == from) {
                let next = self
                    .log
                    .next_epoch_start(from)
                    .map_or(piece.next, |it| it.min(piece.next));
                return Ok(Offer::Absent(next, self.log.epoch_bounds(from).lowest));
            }
        }
        // A log that its tier holds may have another history even below its high watermark.
        let offer = if from < positions.high_watermark && !self.is_held() {
            let until = until.min(positions.high_watermark);
            let found = self.committed_batches(from, until, whole_blocks).await;
            found.map(Offer::Committed)
        } else {
            let found = self
                .batches(from, until.min(positions.end), whole_blocks)
                .await;
            found.map(Offer::Unconfirmed)
        };
        match offer {
            Err(PartitionError::Read(ReadError::Corrupt { .. })) if !reads_again => {
                Ok(Offer::Absent(from.advance(1), LeaderEpoch::ZERO))
            }
            offer => offer,
        }
    }

    /// Fails unless the whole range is committed.
    pub(super) async fn committed_batches(
        &self,
        from: Offset,
        until: Offset,
        whole_blocks: bool,
    ) -> Result<FoundBatches, PartitionError> {
        if until > self.high_watermark() {
            return Err(PartitionError::NotAvailable);
        }
        let found = self.batches(from, until, whole_blocks).await?;
        if until > self.high_watermark() {
            return Err(PartitionError::NotAvailable);
        }
        Ok(found)
    }

    async fn batches(
        &self,
        from: Offset,
        until: Offset,
        whole_blocks: bool,
    ) -> Result<FoundBatches, PartitionError> {
        let limits = ReadLimits {
            size_max: BATCHES_SIZE_MAX,
            until,
            first_batch: FirstBatch::Whole,
        };
        let tombstones_removed = self.log.tombstones_removed();
        let read = if whole_blocks {
            self.log.read_whole_blocks(from, limits).await?
        } else {
            self.log.read_for_repair(from, limits).await?
        };
        if self.log.tombstones_removed() != tombstones_removed
            || until > self.log.positions().end
            || self.log.is_deleted(from)
        {
            // The batches may have values whose tombstones are gone now, or the log was reset, or
            // deleted batches would be taken for compacted ones.
            return Err(PartitionError::NotAvailable);
        }
        let mut batches = Vec::with_capacity(read.size.as_usize());
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            batches.extend_from_slice(&bytes);
        }
        Ok(FoundBatches {
            batches: batches.into(),
            next: read.end.unwrap_or(until),
            tombstones_removed,
        })
    }
}
