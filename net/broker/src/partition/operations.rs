//! The operations on a partition other than appends and fetches: lookups and deletions.

use std::path::PathBuf;

use runtime::{Either, race};
use storage::{ActiveProducer, EpochEnd, TimestampOffset};
use types::{ByteCount, LeaderEpoch, Monotonic, Offset, TimestampMs};

use super::damage::Offer;
use super::handle::{Partition, PartitionError};
use super::role::{Isolation, Role};

/// An operation on a partition other than an append or a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionOp {
    /// Gets the log start offset, which is available even while the high watermark is not.
    Start,
    /// Gets the first offset that is on this node's disk.
    LocalStart,
    /// Gets the last offset that is in the object store.
    LastTiered,
    /// Gets the first offset that is still to be uploaded.
    TieredEnd,
    /// Gets the high watermark or the last stable offset.
    End(Isolation),
    /// Gets the leader's log end offset, which may not be committed.
    LogEnd,
    /// Finds the first record at or after a timestamp. The deadline applies if the partition is
    /// tiered.
    AtTimestamp(TimestampMs, Isolation, Monotonic),
    /// Finds the record with the largest timestamp.
    MaxTimestamp(Isolation, Monotonic),
    EpochEnd(LeaderEpoch),
    /// Lists the active producers.
    Producers,
    /// Gets the log's size and data directory.
    Size,
    /// Gets the log's fault, if any.
    Fault,
    /// Deletes the records below this offset, or below the high watermark if `None`.
    DeleteBelow(Option<Offset>),
    /// Accepts the loss of damaged or missing records that no other replica has.
    AcceptLoss {
        /// The ID of the list to which this is limited.
        list: Option<i64>,
    },
    /// Waits until the followers have deleted the records below `start`.
    AwaitLowWatermark {
        start: Offset,
        deadline: Monotonic,
    },
    /// Reads whatever this replica has at the beginning of a range, for one that repairs its log.
    Offer {
        from: Offset,
        until: Offset,
        reads_again: bool,
        whole_blocks: bool,
    },
    /// Like `Offer`, for a release that takes every batch for committed.
    Batches {
        from: Offset,
        /// Only batches that start below this offset are returned.
        until: Offset,
    },
}

impl PartitionOp {
    fn is_allowed_while_held(self) -> bool {
        matches!(
            self,
            Self::Size | Self::AcceptLoss { .. } | Self::Offer { .. }
        )
    }

    /// Returns whether this serves a consumer, which another leader could do as well.
    fn is_lookup(self) -> bool {
        matches!(
            self,
            Self::End(_) | Self::AtTimestamp(..) | Self::MaxTimestamp(..) | Self::EpochEnd(_)
        )
    }
}

/// The result of a [`PartitionOp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PartitionOpResult {
    /// The result of the operations that get an offset.
    Offset {
        offset: Offset,
        /// The latest leader epoch of the log, or that of the last tiered record.
        epoch: LeaderEpoch,
    },
    /// The result of [`PartitionOp::AtTimestamp`] and [`PartitionOp::MaxTimestamp`]. It is also
    /// `None` for a tiered offset that does not exist.
    At(Option<TimestampOffset>),
    /// The result of [`PartitionOp::EpochEnd`], or `None` if the epoch is unknown.
    EpochEnd(Option<EpochEnd>),
    Producers(Vec<ActiveProducer>),
    Size {
        /// The data directory that holds the log.
        directory: PathBuf,
        size: ByteCount,
    },
    /// One line that names the file and the cause of the fault.
    Fault(Option<String>),
    /// The new log start offset after [`PartitionOp::DeleteBelow`] or
    /// [`PartitionOp::AwaitLowWatermark`].
    Start(Offset),
    /// Comes with the latest leader epoch that the log had reached before the read.
    Offer(Offer, LeaderEpoch),
}

impl Partition {
    /// Waits until the other replicas have deleted the records below `start`. Otherwise the next
    /// leader could serve them again, unless the metadata has the log start offset.
    async fn await_low_watermark(
        &self,
        start: Offset,
        deadline: Monotonic,
    ) -> Result<(), PartitionError> {
        if !self.is_replicated() || self.tier_link.start() >= Some(start) {
            return Ok(());
        }
        let deleted = self.low_watermark.wait_until(|&low| low >= start);
        let deposed = self.role.wait_until(|&role| role == Role::Follower);
        match race(deleted, race(deposed, runtime::sleep_until(deadline))).await {
            Either::Left(_) => Ok(()),
            Either::Right(Either::Left(_)) => Err(PartitionError::NotLeader),
            Either::Right(Either::Right(())) => Err(PartitionError::TimedOut),
        }
    }

    /// Returns the timestamp of the first record at or after each offset, omitting offsets without
    /// such a record and those that are only in the object store. `offsets` must be ascending. Each
    /// batch is read and decompressed at most once.
    pub(crate) async fn timestamps(
        &self,
        offsets: &[Offset],
    ) -> Result<Vec<(Offset, TimestampMs)>, PartitionError> {
        let (start, local_start) = (self.start_offset(), self.log.positions().start);
        let tiered = offsets.partition_point(|&it| start < local_start && it < local_start);
        let (mut all, mut left) = (Vec::new(), &offsets[tiered..]);
        while !left.is_empty() {
            let until = self.high_watermark();
            let found = self.log.timestamps_of(left, until).await?;
            if found.is_empty() {
                break;
            }
            let found_of = left.iter().zip(&found);
            all.extend(found_of.map(|(&offset, record)| (offset, record.timestamp)));
            left = left.get(found.len()..).unwrap_or_default();
            runtime::yield_after_slice().await;
        }
        Ok(all)
    }

    /// Returns the end of the log for a consumer. Fails while a new leader could report a lower
    /// offset than its predecessor did.
    async fn visible_end(&self, isolation: Isolation) -> Result<Offset, PartitionError> {
        if isolation == Isolation::ReadCommitted {
            self.log.load_transactions().await?;
        }
        if self.is_cut_off() || self.is_held() {
            return Err(PartitionError::NotLeader);
        }
        let positions = self.log.positions();
        // The metadata may name this node as the leader before its replica has taken that role.
        let does_not_lead_yet = self.is_replicated() && self.role() == Role::Follower;
        if does_not_lead_yet || positions.high_watermark < self.epoch_start.get() {
            return Err(PartitionError::NotAvailable);
        }
        Ok(isolation.end(positions.high_watermark, positions.last_stable))
    }

    async fn log_end(&self) -> Result<Offset, PartitionError> {
        // A replica that does not lead, or no longer does, may lack acknowledged records.
        self.visible_end(Isolation::ReadUncommitted).await?;
        Ok(self.log.positions().end)
    }

    /// Finds the first record with at least this timestamp, or else with the largest one.
    async fn look_up(
        &self,
        timestamp: Option<TimestampMs>,
        isolation: Isolation,
    ) -> Result<PartitionOpResult, PartitionError> {
        let until = self.visible_end(isolation).await?;
        Ok(PartitionOpResult::At(match (self.tiered(), timestamp) {
            (Some(tiered), _) => Box::pin(self.look_up_tiered(&tiered, timestamp, until)).await?,
            (None, Some(timestamp)) => self.log.offset_for_timestamp(timestamp, until).await?,
            (None, None) => self.log.max_timestamp(until).await?,
        }))
    }

    /// Returns the new log start offset.
    async fn delete_below(&self, offset: Option<Offset>) -> Result<Offset, PartitionError> {
        let Role::Leader(epoch) = self.role() else {
            return Err(PartitionError::NotLeader);
        };
        let high_watermark = self.high_watermark();
        let offset = offset.unwrap_or(high_watermark);
        if offset > high_watermark {
            return Err(PartitionError::BeyondHighWatermark {
                offset,
                high_watermark,
            });
        }
        // The high watermark can be ahead of the durable end.
        let Some(tiered) = self.tiered() else {
            self.log.acknowledged_to(offset).await?;
            return Ok(self.delete_local(offset).await?);
        };
        self.log.durable_to(offset).await?;
        Box::pin(self.delete_tiered(&tiered, offset, epoch)).await
    }

    fn last_tiered(&self) -> Option<PartitionOpResult> {
        let head = self.tiered()?.tier().live_head()?;
        Some(PartitionOpResult::Offset {
            offset: Offset::new(head.key.end.get() - 1)?,
            epoch: head.last_batch?.epoch,
        })
    }

    pub(crate) async fn execute(
        &self,
        op: PartitionOp,
    ) -> Result<PartitionOpResult, PartitionError> {
        // An offline log can only report its fault.
        if op != PartitionOp::Fault {
            self.log.check_online()?;
            if self.is_held() && !op.is_allowed_while_held() {
                return Err(PartitionError::NotLeader);
            }
        }
        match self.dispatch(op).await {
            Err(error) if op.is_lookup() => Err(self.redirect_from_damage(error)),
            result => result,
        }
    }

    async fn dispatch(&self, op: PartitionOp) -> Result<PartitionOpResult, PartitionError> {
        let reached = self.log.latest_epoch();
        let at = |offset| PartitionOpResult::Offset {
            offset,
            epoch: self.log.latest_epoch(),
        };
        Ok(match op {
            PartitionOp::Start => at(self.start_offset()),
            PartitionOp::LocalStart => at(self.start_offset().max(self.log.positions().start)),
            PartitionOp::LastTiered => self.last_tiered().unwrap_or(PartitionOpResult::At(None)),
            PartitionOp::TieredEnd => match self.tiered() {
                Some(tiered) => at(tiered.tier().end().max(self.start_offset())),
                None => PartitionOpResult::At(None),
            },
            PartitionOp::End(isolation) => at(self.visible_end(isolation).await?),
            PartitionOp::LogEnd => at(self.log_end().await?),
            PartitionOp::AtTimestamp(timestamp, isolation, _) => {
                self.look_up(Some(timestamp), isolation).await?
            }
            PartitionOp::MaxTimestamp(isolation, _) => self.look_up(None, isolation).await?,
            PartitionOp::EpochEnd(epoch) => {
                PartitionOpResult::EpochEnd(self.log.epoch_end(epoch).await?)
            }
            PartitionOp::Producers => PartitionOpResult::Producers(self.log.producers().await?),
            PartitionOp::Size => PartitionOpResult::Size {
                directory: self.log.directory().to_path_buf(),
                size: self.log.size().await?,
            },
            PartitionOp::Fault => PartitionOpResult::Fault(self.fault()),
            PartitionOp::DeleteBelow(offset) => {
                PartitionOpResult::Start(self.delete_below(offset).await?)
            }
            PartitionOp::AcceptLoss { list } => {
                self.accept_loss(list).await?;
                // Offset zero means that there is no deletion for the followers to confirm.
                PartitionOpResult::Start(Offset::ZERO)
            }
            PartitionOp::AwaitLowWatermark { start, deadline } => {
                self.await_low_watermark(start, deadline).await?;
                PartitionOpResult::Start(start)
            }
            PartitionOp::Batches { from, until } => {
                let found = self.committed_batches(from, until, false).await?;
                PartitionOpResult::Offer(Offer::Committed(found), reached)
            }
            PartitionOp::Offer {
                from,
                until,
                reads_again,
                whole_blocks,
            } => {
                let offer = Box::pin(self.offer(from, until, reads_again, whole_blocks)).await?;
                PartitionOpResult::Offer(offer, reached)
            }
        })
    }
}
