//! Appends another cluster's batches to a partition of a mirror topic, at their own offsets.
//!
//! The checks for the role, the promotion and the log end happen without an `await` before each
//! write. The expected end is the only fence between copiers, so they need no coordination.

use std::time::Duration;

use bytes::Bytes;
use record::{Batch, BatchHeader, DECOMPRESSED_SIZE_MAX, Unmirrorable, empty_batch, put_mirrored};
use storage::{AppendError, CopyError};
use types::limits::DECOMPRESSED_IN_PLACE_MAX;
use types::{ByteCount, LeaderEpoch, Offset, ProducerId};

use super::handle::{AppendRejection, AppendedBatch, Partition};
use super::role::Role;
use crate::mutants::{self, Mutant};

/// The most that is written in one step, unless a single batch is larger. It limits the time
/// without a yield, and the amount by which the tail exceeds its memory.
const STEP_SIZE_MAX: usize = 256 << 10;

/// The most batches in one step. Each may need its own decoder.
const STEP_BATCHES_MAX: usize = 256;

/// Twice the number of open transactions that producers can have in a partition.
const OPEN_TRANSACTIONS_MAX: usize = 20_000;

/// The reason why a copier's request failed for a partition. Earlier steps may have been written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MirrorRejection {
    #[error("the topic is not a mirror, or has been promoted")]
    NotMirror,
    #[error("the log ends at offset {end}, not at {expected}")]
    OtherEnd { expected: Offset, end: Offset },
    #[error("the partition has more than {OPEN_TRANSACTIONS_MAX} open transactions")]
    TooManyTransactions,
    #[error(transparent)]
    Invalid(#[from] Unmirrorable),
    /// The log has refused batches that passed the checks here.
    #[error(transparent)]
    Refused(CopyError),
    #[error(transparent)]
    Append(#[from] AppendRejection),
}

/// The batches of one write, as the log stores them.
struct Step {
    bytes: Bytes,
    /// Their size in the request.
    taken: usize,
}

impl Partition {
    /// Records that a copier has caught up with the source, and will say so again within `time`.
    pub(crate) fn keep_fresh(&self, time: Duration) {
        self.stale_at.set(runtime::now().after(time));
        self.fresh_at.set(Some(runtime::now()));
    }

    /// Returns the time since a copier last told this leader that it had caught up.
    pub(crate) fn mirror_lag(&self) -> Option<Duration> {
        self.fresh_at.get().map(|it| runtime::now().since(it))
    }

    pub(crate) fn leads_mirror(&self) -> bool {
        self.is_mirror() && matches!(self.role(), Role::Leader(_))
    }

    /// Returns whether this is the leader of a mirror whose copier has stopped or lags.
    pub(crate) fn is_stale_mirror(&self) -> bool {
        self.leads_mirror() && runtime::now() >= self.stale_at.get()
    }

    /// Returns an empty batch that is acknowledged once the whole log is committed.
    pub(crate) fn whole_log(&self, epoch: LeaderEpoch) -> Result<AppendedBatch, AppendRejection> {
        if self.role() != Role::Leader(epoch) {
            return Err(AppendRejection::NotLeader);
        }
        let online = self.log().check_online();
        online.map_err(|why| self.append_error(why.into()))?;
        Ok(self.up_to(self.log().positions().end, epoch))
    }

    /// Appends zero or more batches if the log ends at `expected`. Returns [`Self::whole_log`].
    pub(crate) async fn append_mirrored(
        &self,
        epoch: LeaderEpoch,
        mut expected: Offset,
        mut records: Bytes,
    ) -> Result<AppendedBatch, MirrorRejection> {
        self.check_fence(epoch, expected)?;
        while !records.is_empty() {
            self.check_min_isr()?;
            if self.log().open_transaction_count() > OPEN_TRANSACTIONS_MAX {
                return Err(MirrorRejection::TooManyTransactions);
            }
            let step = self.next_step(epoch, expected, &records).await?;
            self.check_fence(epoch, expected)?;
            let taken = step.taken;
            // This drops the copy, which no budget covers, before any wait.
            match self.write(step, epoch)? {
                Ok(end) => (expected, records) = (end, records.slice(taken..)),
                Err(error) => self.prepare_retry(error).await?,
            }
            if !records.is_empty() {
                runtime::yield_if_due().await;
                self.check_fence(epoch, expected)?;
            }
        }
        Ok(self.whole_log(epoch)?)
    }

    fn check_fence(&self, epoch: LeaderEpoch, expected: Offset) -> Result<(), MirrorRejection> {
        let end = self.whole_log(epoch)?.end;
        if !self.is_mirror() {
            return Err(MirrorRejection::NotMirror);
        }
        if end != expected && !mutants::is_on(Mutant::EndNotChecked) {
            return Err(MirrorRejection::OtherEnd { expected, end });
        }
        Ok(())
    }

    /// Prepares the first of `records` for a log that ends at `end`.
    async fn next_step(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        records: &Bytes,
    ) -> Result<Step, Unmirrorable> {
        let log = self.log();
        let begins_epoch = log.latest_epoch() < epoch || log.latest_epoch_start() == end;
        let (first, _) = Batch::split_first(records)?;
        if ByteCount::of(first.bytes()) <= DECOMPRESSED_IN_PLACE_MAX {
            match prepare(records, epoch, end, begins_epoch, inline_share(records)) {
                Err(Unmirrorable::DecompressedTooLarge { .. }) => {}
                prepared => return prepared,
            }
        }
        let records = records.clone();
        let work = move || {
            prepare(&records, epoch, end, begins_epoch, |_| {
                DECOMPRESSED_SIZE_MAX
            })
        };
        self.blocking_work.run(work).await
    }

    /// Returns the new log end, or an error for [`Self::prepare_retry`].
    fn write(
        &self,
        Step { bytes, taken }: Step,
        epoch: LeaderEpoch,
    ) -> Result<Result<Offset, AppendError>, MirrorRejection> {
        let (got, current) = (epoch, self.log().latest_epoch());
        if got != current && !mutants::is_on(Mutant::SourceEpochKept) {
            return Ok(Err(AppendError::LeaderEpoch { got, current }));
        }
        Ok(match self.log().copy(&bytes, runtime::stamp_time()) {
            Ok(end) => {
                self.count(ByteCount::from(taken), ByteCount::ZERO);
                self.notify_log_change();
                Ok(end)
            }
            Err(CopyError::Busy) => Err(AppendError::Busy),
            Err(CopyError::Full) => Err(AppendError::Full),
            Err(CopyError::Offline(why)) => Err(why.into()),
            Err(CopyError::TooLarge { size, size_max }) => {
                Err(AppendError::TooLarge { size, size_max })
            }
            Err(
                error @ (CopyError::Damaged(_)
                | CopyError::Offset { .. }
                | CopyError::LeaderEpoch { .. }),
            ) => return Err(MirrorRejection::Refused(error)),
        })
    }
}

/// Divides what a shard may decompress without a yield among the batches of a step, by their size.
fn inline_share(records: &[u8]) -> impl Fn(ByteCount) -> ByteCount + use<> {
    let step = ByteCount::from(records.len().min(STEP_SIZE_MAX)).0;
    move |batch| ByteCount(DECOMPRESSED_IN_PLACE_MAX.0 * batch.0 / step.max(batch.0))
}

/// Checks and converts the batches of one step. `decompressed_max` takes the size of a batch.
fn prepare(
    records: &[u8],
    epoch: LeaderEpoch,
    mut end: Offset,
    begins_epoch: bool,
    decompressed_max: impl Fn(ByteCount) -> ByteCount,
) -> Result<Step, Unmirrorable> {
    let mut bytes = Vec::with_capacity(records.len().min(STEP_SIZE_MAX));
    let gap = BatchHeader::read(records)?.base_offset().get() - end.get();
    if begins_epoch && gap > 0 {
        // Followers and recovery take an epoch to begin at its first batch. If that came after a
        // gap, a former leader could keep uncommitted records inside the gap.
        let count = i32::try_from(gap).unwrap_or(i32::MAX).cast_unsigned();
        bytes.extend_from_slice(&empty_batch(end, count, epoch));
    }
    let mut rest = records;
    for _ in 0..STEP_BATCHES_MAX {
        let (batch, after) = Batch::split_first(rest)?;
        if rest.len() < records.len() && records.len() - after.len() > STEP_SIZE_MAX {
            break;
        }
        let max = decompressed_max(ByteCount::of(batch.bytes()));
        end = put_mirrored(
            &mut bytes,
            batch,
            end,
            own_fields(batch.header(), epoch),
            max,
        )?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    Ok(Step {
        bytes: bytes.into(),
        taken: records.len() - rest.len(),
    })
}

/// Returns the leader epoch and the producer ID of a batch in the mirror.
fn own_fields(source: &BatchHeader, epoch: LeaderEpoch) -> (LeaderEpoch, Option<ProducerId>) {
    let kept = source.leader_epoch();
    let kept = kept.filter(|_| mutants::is_on(Mutant::SourceEpochKept));
    let producer = if mutants::is_on(Mutant::ProducerIdKept) {
        source.producer_id()
    } else {
        source.producer_id().map(ProducerId::copied)
    };
    (kept.unwrap_or(epoch), producer)
}
