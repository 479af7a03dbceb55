//! A partition: its log, and the rules of its topic. Append, read, look up.
//!
//! One shard owns it. A log that is the only replica moves the high watermark itself; otherwise
//! `replication` does, and says which part this node has.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use controller::image;
use record::{Invalid, RecompressError, Rules, TimestampWindow};
use runtime::{BlockingWork, Chunk, Either, Watch, race};
use storage::{
    ActiveProducer, AppendContext, AppendError, Appended, Duplicate, EpochEnd, FirstBatch,
    FirstSequence, FoundBatches, Log, Offline, ReadError, ReadLimits, TimestampOffset, Watermark,
};
use types::{ByteCount, LeaderEpoch, Monotonic, NodeId, Offset, TimestampMs, TopicPartition};

use super::role::{Role, Stall};
use super::validator::{BatchValidator, ValidationError};
use crate::config::TopicConfig;
use crate::mutants::{self, Mutant};

/// A replica whose log is damaged gets so much of a healthy one at a time, or one batch.
const BATCHES_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// One partition that this shard owns.
pub struct Partition {
    log: Rc<Log>,
    blocking_work: BlockingWork,
    role: Watch<Role>,
    /// The epoch that this node led last, and the high watermark when it ended.
    last_led: Cell<Option<(LeaderEpoch, Offset)>>,
    /// Whether nobody else has a replica.
    is_alone: Cell<bool>,
    /// Whether enough replicas are in sync for records to be committed.
    has_minimum: Cell<bool>,
    /// What replication has met since the repair looked last.
    stall: Cell<Option<Stall>>,
    /// A new leader knows everything that earlier ones committed once the high watermark is here.
    known_from: Cell<Offset>,
    /// Below it no replica of a running broker has records, as far as a leader knows.
    low_watermark: Watch<Offset>,
    /// Called when a batch has its place, or the log another start: followers want to know at once.
    when_moved: RefCell<Option<Box<dyn Fn()>>>,
    config: RefCell<Rc<TopicConfig>>,
    traffic: Cell<Traffic>,
}

/// What clients wrote to a partition and read of it since this node has it, in bytes of record batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) received: ByteCount,
    pub(crate) sent: ByteCount,
}

pub(crate) type PartitionOffset = (TopicPartition, Offset);

/// A batch in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedBatch {
    /// The offset of its first record.
    pub(crate) first: Offset,
    /// The offset behind its last record.
    pub(crate) end: Offset,
    /// The time that was stamped, on topics of log append time.
    pub(crate) log_append_time: Option<TimestampMs>,
    /// The first offset of the log.
    pub(crate) log_start: Offset,
    /// Whether an earlier attempt had put it there.
    pub(crate) duplicate: Duplicate,
    /// The epoch in which this node led when it took the batch: in any other, other records may stand there.
    pub(super) taken_in: LeaderEpoch,
}

/// Who must have a batch before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// This node.
    Leader,
    /// All replicas in sync.
    InSync,
    /// The same, if they have it by this time.
    InSyncBy(Monotonic),
}

/// Why a batch was not appended, or may not be acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AppendRefused {
    /// Its topic was deleted.
    #[error("the partition no longer exists")]
    Gone,
    /// Another node takes appends, or none.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// It would not be committed before more replicas are in sync.
    #[error("too few replicas are in sync")]
    TooFewInSync,
    /// It is in the log, and may still be committed.
    #[error("the batch was not committed in time")]
    TimedOut,
    /// The same, and the high watermark stands still.
    #[error("the batch was not committed in time: too few replicas are in sync")]
    TooFewInSyncAfterAppend,
    /// The batch is not what a producer may send.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The batch cannot be put into the compression of the topic.
    #[error(transparent)]
    Recompress(#[from] RecompressError),
    /// The log did not take it.
    #[error(transparent)]
    Storage(#[from] AppendError),
    /// The log is out of service: the file and the cause.
    #[error("{0}")]
    OutOfService(String),
}

/// What a read found.
#[derive(Debug)]
pub struct PartitionData {
    /// Whole batches in offset order.
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) size: ByteCount,
    /// Below it consumers may read.
    pub(crate) high_watermark: Offset,
    /// The first offset of the log.
    pub(crate) log_start: Offset,
    /// The bytes that were read from the disk and checked.
    pub(crate) checked: ByteCount,
    /// The memory that the next batch needs, if it was left out for lack of it.
    pub(crate) needs_memory: ByteCount,
}

impl PartitionData {
    /// Returns the memory that it holds.
    pub(crate) fn memory(&self) -> ByteCount {
        ByteCount(self.chunks.iter().map(memory_of).sum())
    }

    /// Drops what would take more than `left` in memory, and takes off `left` what stays.
    pub(crate) fn fit_memory(&mut self, left: &mut ByteCount) {
        let mut kept = 0;
        for chunk in &self.chunks {
            let Some(rest) = left.0.checked_sub(memory_of(chunk)) else {
                self.needs_memory = ByteCount(memory_of(chunk));
                break;
            };
            left.0 = rest;
            kept += 1;
        }
        for dropped in self.chunks.drain(kept..) {
            self.size.0 -= dropped.size().0;
        }
    }
}

fn memory_of(chunk: &Chunk) -> u64 {
    /// Its place in the lists that lead to the response.
    const OVERHEAD: u64 = 96;
    match chunk {
        Chunk::Memory(bytes) => OVERHEAD + ByteCount::of(bytes).0,
        Chunk::File { .. } => OVERHEAD,
    }
}

/// Something to look up in a partition, or to cut off it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionOp {
    /// Its first offset, which is known even while the high watermark is not.
    Start,
    /// Its high watermark.
    End,
    /// The first record at or after a time.
    AtTimestamp(TimestampMs),
    /// The record with the largest timestamp.
    MaxTimestamp,
    EpochEnd(LeaderEpoch),
    /// Who produces to it.
    Producers,
    /// How many bytes it takes, and where.
    Size,
    /// What is wrong with it.
    Fault,
    /// Delete everything below this offset; `None` is the high watermark.
    DeleteBelow(Option<Offset>),
    /// Give up the damaged and missing records of this replica that no other one has.
    AcceptLoss,
    /// Wait until the followers have deleted what lies below `start`.
    DeletedByAll {
        start: Offset,
        deadline: Monotonic,
    },
    /// Batches for another replica whose own are damaged.
    Batches {
        from: Offset,
        /// Only those that begin below it.
        until: Offset,
    },
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PartitionOpResult {
    /// To [`PartitionOp::Start`] and [`PartitionOp::End`].
    Offset {
        offset: Offset,
        /// The epoch of the last record.
        epoch: LeaderEpoch,
    },
    /// To [`PartitionOp::AtTimestamp`] and [`PartitionOp::MaxTimestamp`].
    At(Option<TimestampOffset>),
    /// To [`PartitionOp::EpochEnd`]; `None` if no such epoch is known.
    EpochEnd(Option<EpochEnd>),
    /// To [`PartitionOp::Producers`].
    Producers(Vec<ActiveProducer>),
    /// To [`PartitionOp::Size`].
    Size {
        /// The data directory that it is in.
        directory: PathBuf,
        /// How much it takes.
        size: ByteCount,
    },
    /// To [`PartitionOp::Fault`]: the file and the cause, in one line.
    Fault(Option<String>),
    /// To [`PartitionOp::DeleteBelow`] and [`PartitionOp::DeletedByAll`]: the new start.
    Start(Offset),
    /// To [`PartitionOp::Batches`].
    Batches(FoundBatches),
}

/// Why a partition could not be read or asked.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// Its topic was deleted.
    #[error("the partition no longer exists")]
    Gone,
    /// Another node decides on it, or none.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// The read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The log failed.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    #[error("the other replicas have not confirmed it in time")]
    TimedOut,
    /// What is committed is not known here yet.
    #[error("the offset is not available yet")]
    NotAvailable,
    /// The offset lies beyond the high watermark.
    #[error("offset {offset} is beyond the high watermark {high_watermark}")]
    BeyondHighWatermark {
        offset: Offset,
        high_watermark: Offset,
    },
}

impl Partition {
    /// Makes a partition of an open log, without a part in it.
    pub(crate) fn new(log: Rc<Log>, config: Rc<TopicConfig>, blocking_work: BlockingWork) -> Self {
        log.set_config(config.log());
        Self {
            log,
            blocking_work,
            role: Watch::new(Role::Follower),
            last_led: Cell::new(None),
            is_alone: Cell::new(true),
            stall: Cell::new(None),
            has_minimum: Cell::new(true),
            known_from: Cell::new(Offset::ZERO),
            low_watermark: Watch::new(Offset::ZERO),
            when_moved: RefCell::new(None),
            config: RefCell::new(config),
            traffic: Cell::default(),
        }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.traffic.get()
    }

    fn count(&self, received: ByteCount, sent: ByteCount) {
        self.traffic.update(|it| Traffic {
            received: ByteCount(it.received.0 + received.0),
            sent: ByteCount(it.sent.0 + sent.0),
        });
    }

    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Takes the part that the metadata gives to a node that has a replica.
    pub(crate) fn follow(&self, partition: &image::Partition, node: NodeId) {
        let is_alone = partition.replicas.len() == 1;
        self.is_alone.set(is_alone);
        self.log.set_watermark(if is_alone {
            Watermark::Local
        } else {
            Watermark::Replicated
        });
        if is_alone {
            self.set_enough_in_sync(true);
            self.known_from.set(Offset::ZERO);
            self.set_low_watermark(self.log.positions().start);
            *self.when_moved.borrow_mut() = None;
        }
        self.set_role(Role::of(partition, node));
    }

    /// Makes it one of several replicas. What its part is, its driver says.
    pub(crate) fn replicate(&self, when_moved: impl Fn() + 'static) {
        self.is_alone.set(false);
        self.log.set_watermark(Watermark::Replicated);
        *self.when_moved.borrow_mut() = Some(Box::new(when_moved));
    }

    pub(crate) fn set_role(&self, role: Role) {
        if self.role.get() != role {
            if let Role::Leader(epoch) = self.role.get() {
                self.last_led.set(Some((epoch, self.high_watermark())));
            }
            self.role.set(role);
        }
    }

    /// Returns whether other nodes have replicas.
    pub(crate) fn has_others(&self) -> bool {
        !self.is_alone.get()
    }

    /// Notes whether enough replicas are in sync for records to be committed.
    pub(crate) fn set_enough_in_sync(&self, is_enough: bool) {
        self.has_minimum.set(is_enough);
    }

    pub(crate) fn note_stall(&self, stall: Stall) {
        self.stall.set(Some(stall));
    }

    /// Returns the stall that was noted since the last call, if one was.
    pub(crate) fn take_stall(&self) -> Option<Stall> {
        self.stall.take()
    }

    /// Checks that enough replicas are in sync for records to be committed soon.
    ///
    /// *Errors*: [`AppendRefused::TooFewInSync`].
    pub(crate) fn check_in_sync(&self) -> Result<(), AppendRefused> {
        let is_enough = self.has_minimum.get();
        is_enough.then_some(()).ok_or(AppendRefused::TooFewInSync)
    }

    pub fn log(&self) -> &Rc<Log> {
        &self.log
    }

    pub fn id(&self) -> TopicPartition {
        self.log.id().partition
    }

    /// Returns whether its log takes part in anything.
    pub(crate) fn is_in_service(&self) -> bool {
        self.log.check_online().is_ok()
    }

    /// Notes where the epoch of this leader started: earlier ones may have committed so much.
    pub(crate) fn set_known_from(&self, start: Offset) {
        self.known_from.set(start);
    }

    /// Returns whether old records are to be deleted here: followers delete what their leader has.
    pub(crate) fn keeps_retention(&self) -> bool {
        self.is_in_service() && (self.is_alone.get() || self.role() != Role::Follower)
    }

    /// Deletes the records that have expired, and lets the followers know the new log start.
    pub(crate) async fn apply_retention(&self, now: TimestampMs) -> Result<(), storage::Error> {
        let applied = self.log.apply_retention(now).await;
        if !mutants::is_on(Mutant::NewLogStartNotSent) {
            self.note_moved();
        }
        applied.map(drop)
    }

    /// Obeys other rules from now on.
    pub(crate) fn set_config(&self, config: &Rc<TopicConfig>) {
        self.log.set_config(config.log());
        *self.config.borrow_mut() = Rc::clone(config);
    }

    /// Returns the end of what consumers may read.
    pub fn high_watermark(&self) -> Offset {
        self.log.positions().high_watermark
    }

    /// Checks what a client sent and puts it into the log's tail: its place is fixed.
    ///
    /// Waits while the shard's tail memory is spent, and for a large batch to be decompressed. Call in
    /// the order in which batches came, the next when this one is done.
    pub(crate) async fn append(
        &self,
        records: &Bytes,
        now: TimestampMs,
        first_sequence: FirstSequence,
    ) -> Result<AppendedBatch, AppendRefused> {
        let config = Rc::clone(&self.config.borrow());
        let rules = Rules {
            batch_size_max: config.batch_size_max(),
            timestamp_type: config.timestamp_type(),
            timestamp_window: TimestampWindow::around(
                now,
                config.timestamp_before_max_ms(),
                config.timestamp_after_max_ms(),
            ),
            keys: config.keys(),
        };
        let validator = BatchValidator {
            rules,
            compression: config.compression(),
        };
        let batch = validator.take(records, &self.blocking_work).await?;
        let batch = batch.checked();
        loop {
            let Role::Leader(leader_epoch) = self.role.get() else {
                return Err(AppendRefused::NotLeader);
            };
            let context = AppendContext {
                now,
                leader_epoch,
                first_sequence,
            };
            match self.log.append(&batch, context) {
                Ok(appended) => {
                    self.count(ByteCount::from(records.len()), ByteCount::ZERO);
                    self.note_moved();
                    return Ok(self.placed(appended, leader_epoch));
                }
                Err(AppendError::Busy) => {
                    let room = self.log.until_writable().await;
                    room.map_err(|why| self.refused(why.into()))?;
                }
                // The log has to know of a leader before it has a batch of it.
                Err(AppendError::LeaderEpoch { got, current }) if got > current => {
                    let started = self.log.start_epoch(got).await;
                    started.map_err(|_| self.refused(Offline::Failed.into()))?;
                }
                Err(error) => return Err(self.refused(error)),
            }
        }
    }

    fn note_moved(&self) {
        if let Some(when_moved) = &*self.when_moved.borrow() {
            when_moved();
        }
    }

    pub(crate) fn set_low_watermark(&self, offset: Offset) {
        if self.low_watermark.get() != offset {
            self.low_watermark.set(offset);
        }
    }

    /// Waits until the other replicas have deleted what lies below `start`: else the next leader would serve it.
    async fn deleted_by_all(
        &self,
        start: Offset,
        deadline: Monotonic,
    ) -> Result<(), PartitionError> {
        if self.is_alone.get() {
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

    /// Says what is wrong with a log that takes nothing any more.
    fn refused(&self, error: AppendError) -> AppendRefused {
        match self.log.fault() {
            Some(fault) if error == AppendError::Offline(Offline::Failed) => {
                AppendRefused::OutOfService(fault.text.to_string())
            }
            _ => error.into(),
        }
    }

    fn placed(&self, appended: Appended, taken_in: LeaderEpoch) -> AppendedBatch {
        AppendedBatch {
            first: appended.first,
            end: appended.end,
            log_append_time: appended.log_append_time,
            log_start: self.log.positions().start,
            duplicate: appended.duplicate,
            taken_in,
        }
    }

    /// Waits until a batch in its place may be acknowledged.
    pub(crate) async fn acknowledged(
        &self,
        placed: AppendedBatch,
        acks: Acks,
    ) -> Result<AppendedBatch, AppendRefused> {
        let reached = async {
            match acks {
                Acks::Leader => self.log.acknowledged_to(placed.end).await,
                Acks::InSync => self.log.committed_to(placed.end).await,
                Acks::InSyncBy(deadline) => {
                    let late = async { runtime::sleep_until(deadline).await };
                    match race(self.log.committed_to(placed.end), late).await {
                        Either::Left(committed) => committed,
                        Either::Right(()) => return Err(self.late()),
                    }
                }
            }
            .map_err(|why| self.refused(why.into()))
        };
        // Answers are waited for one after the other: by now another node may lead, or have led.
        let leads = |role: &Role| *role == Role::Leader(placed.taken_in);
        let reached = if self.is_alone.get() {
            reached.await
        } else {
            let is_over = self.role.wait_until(|role| !leads(role));
            match race(is_over, reached).await {
                Either::Left(_) => return self.acknowledged_earlier(placed),
                Either::Right(reached) => reached,
            }
        };
        if !leads(&self.role.get()) {
            return self.acknowledged_earlier(placed);
        }
        reached.map(|()| placed)
    }

    fn late(&self) -> AppendRefused {
        if self.has_minimum.get() {
            AppendRefused::TimedOut
        } else {
            AppendRefused::TooFewInSyncAfterAppend
        }
    }

    /// Acknowledges a batch that was committed before its leader's epoch ended. Its response may have waited for
    /// another partition meanwhile, and an error would have its producer write it twice.
    fn acknowledged_earlier(&self, placed: AppendedBatch) -> Result<AppendedBatch, AppendRefused> {
        match self.last_led.get() {
            Some((epoch, end)) if epoch == placed.taken_in && placed.end <= end => Ok(placed),
            _ => Err(AppendRefused::NotLeader),
        }
    }

    /// Says where the partition stands, and nothing of what it holds.
    ///
    /// *Errors*: it is out of service, and may never have been read: where it stands is not known.
    pub(crate) fn nothing(&self) -> Result<PartitionData, PartitionError> {
        self.log.check_online()?;
        let positions = self.log.positions();
        Ok(PartitionData {
            chunks: Vec::new(),
            size: ByteCount::ZERO,
            high_watermark: positions.high_watermark,
            log_start: positions.start,
            checked: ByteCount::ZERO,
            needs_memory: ByteCount::ZERO,
        })
    }

    /// Returns whether what a read begins with is in memory.
    pub(crate) fn is_in_memory(&self, from: Offset) -> bool {
        self.log.is_in_memory(from)
    }

    /// Reads whole batches from `from` up to the high watermark: at least one if there is one, and
    /// beyond that at most `size_max`. Between the high watermark and the log's end there is nothing
    /// to read yet. At most `memory_max` of what comes from the disk is kept in memory.
    pub(crate) async fn read(
        &self,
        from: Offset,
        size_max: ByteCount,
        memory_max: ByteCount,
    ) -> Result<PartitionData, PartitionError> {
        let nothing = self.nothing()?;
        if self.role() == Role::Follower && from > nothing.high_watermark {
            // Only the leader knows whether an offset is out of range, which makes a consumer begin anew.
            return Err(if from > self.log.positions().end {
                PartitionError::NotLeader
            } else {
                PartitionError::NotAvailable
            });
        }
        let limits = ReadLimits {
            size_max,
            until: nothing.high_watermark,
            first_batch: FirstBatch::Whole,
        };
        let read = self.log.read_within(from, limits, memory_max).await?;
        self.count(ByteCount::ZERO, read.size);
        Ok(PartitionData {
            chunks: read.chunks,
            size: read.size,
            checked: read.checked,
            needs_memory: read.needs_memory,
            ..nothing
        })
    }

    /// Reads batches as another replica would have them: replicas agree on what is committed.
    async fn committed_batches(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<FoundBatches, PartitionError> {
        if until > self.high_watermark() {
            return Err(PartitionError::NotAvailable);
        }
        let limits = ReadLimits {
            size_max: BATCHES_SIZE_MAX,
            until,
            first_batch: FirstBatch::Whole,
        };
        let read = self.log.read(from, limits).await?;
        let mut batches = Vec::with_capacity(read.size.as_usize());
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            batches.extend_from_slice(&bytes);
        }
        Ok(FoundBatches {
            batches: batches.into(),
            next: read.end.unwrap_or(until),
            tombstones_removed: self.log.tombstones_removed(),
        })
    }

    /// Returns the timestamp of the first record at or behind each of these offsets, which ascend; one
    /// that no record is behind is left out.
    ///
    /// *Cost*: each batch that has such records is read and decompressed once.
    pub(crate) async fn timestamps(
        &self,
        offsets: &[Offset],
    ) -> Result<Vec<(Offset, TimestampMs)>, PartitionError> {
        let (mut all, mut left) = (Vec::new(), offsets);
        while !left.is_empty() {
            let until = self.high_watermark();
            let found = self.log.timestamps_of(left, until).await?;
            if found.is_empty() {
                break;
            }
            let found_of = left.iter().zip(&found);
            all.extend(found_of.map(|(&offset, record)| (offset, record.timestamp)));
            left = left.get(found.len()..).unwrap_or_default();
            runtime::yield_if_due().await;
        }
        Ok(all)
    }

    /// Waits until there is something to read at `from`, or the log is gone.
    pub(crate) async fn has_data(&self, from: Offset) {
        self.log
            .progress()
            .wait_until(|now| now.high_watermark > from || now.offline.is_some())
            .await;
    }

    /// Answers an inquiry.
    pub(crate) async fn execute(
        &self,
        op: PartitionOp,
    ) -> Result<PartitionOpResult, PartitionError> {
        // What is wrong is told of a log out of service, and nothing else.
        if op != PartitionOp::Fault {
            self.log.check_online()?;
        }
        if matches!(op, PartitionOp::DeleteBelow(_)) && self.role() == Role::Follower {
            return Err(PartitionError::NotLeader);
        }
        let until = self.high_watermark();
        let is_about_the_end = matches!(
            op,
            PartitionOp::End | PartitionOp::AtTimestamp(_) | PartitionOp::MaxTimestamp
        );
        // Metadata may say that this node leads before its replica does.
        let does_not_lead_yet = self.has_others() && self.role() == Role::Follower;
        if is_about_the_end && (does_not_lead_yet || until < self.known_from.get()) {
            return Err(PartitionError::NotAvailable);
        }
        Ok(match op {
            PartitionOp::Start => PartitionOpResult::Offset {
                offset: self.log.positions().start,
                epoch: self.log.latest_epoch(),
            },
            PartitionOp::End => PartitionOpResult::Offset {
                offset: until,
                epoch: self.log.latest_epoch(),
            },
            PartitionOp::AtTimestamp(timestamp) => {
                PartitionOpResult::At(self.log.offset_for_timestamp(timestamp, until).await?)
            }
            PartitionOp::MaxTimestamp => {
                PartitionOpResult::At(self.log.max_timestamp(until).await?)
            }
            PartitionOp::EpochEnd(epoch) => {
                PartitionOpResult::EpochEnd(self.log.epoch_end(epoch).await?)
            }
            PartitionOp::Producers => PartitionOpResult::Producers(self.log.producers().await?),
            PartitionOp::Size => PartitionOpResult::Size {
                directory: self.log.directory().to_path_buf(),
                size: self.log.size().await?,
            },
            PartitionOp::Fault => {
                PartitionOpResult::Fault(self.log.fault().map(|it| it.text.to_string()))
            }
            PartitionOp::DeleteBelow(offset) => {
                let offset = offset.unwrap_or(until);
                if offset > until {
                    return Err(PartitionError::BeyondHighWatermark {
                        offset,
                        high_watermark: until,
                    });
                }
                // Consumers may read what is about to be synced.
                self.log.durable_to(offset).await?;
                let start = self.log.delete_prefix(offset).await?;
                self.note_moved();
                PartitionOpResult::Start(start)
            }
            PartitionOp::AcceptLoss => {
                self.log.inspect_files().await?;
                self.log.accept_loss();
                // No follower has to confirm anything.
                PartitionOpResult::Start(Offset::ZERO)
            }
            PartitionOp::DeletedByAll { start, deadline } => {
                self.deleted_by_all(start, deadline).await?;
                PartitionOpResult::Start(start)
            }
            PartitionOp::Batches { from, until } => {
                PartitionOpResult::Batches(self.committed_batches(from, until).await?)
            }
        })
    }
}

impl From<ValidationError> for AppendRefused {
    fn from(unfit: ValidationError) -> Self {
        match unfit {
            ValidationError::Invalid(invalid) => Self::Invalid(invalid),
            ValidationError::Recompress(error) => Self::Recompress(error),
        }
    }
}

impl From<Offline> for PartitionError {
    fn from(offline: Offline) -> Self {
        Self::Read(ReadError::Offline(offline))
    }
}
