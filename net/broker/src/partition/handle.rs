//! The local replica of a partition: its role, and appends under its topic's config.
//!
//! Each partition is owned by one shard. The log of a sole replica advances its own high watermark.
//! Otherwise `replication` advances it and sets the role.

use std::cell::{Cell, OnceCell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use config::TopicConfig;
use controller::image;
use record::{Invalid, RecompressError, Rules, TimestampWindow};
use runtime::{BlockingWork, Either, Phase, Watch, race};
use storage::{
    AppendContext, AppendError, Appended, Duplicate, FirstSequence, Log, Offline, ReadError,
    Watermark,
};
use transaction::{Confirmations, TransactionError};
use types::{
    ByteCount, LeaderEpoch, Marker, Monotonic, NodeId, Offset, TimestampMs, TopicPartition,
};

use super::damage_state::DamageState;
use super::role::{Role, Stall};
use super::signals::SharedCount;
use super::tier_link::TierLink;
use super::validator::{BatchValidator, LastOversized, ValidationError};
use super::watchers::Watchers;
use crate::mutants::{self, Mutant};
use crate::remote::RemoteError;

/// The time that a copier has to find the new leader of a mirror.
const COPIER_GRACE: Duration = Duration::from_secs(30);

/// The time for which a client may still wait for the previous leader's response. It is twice the
/// default of `request.timeout.ms`.
const NEW_LEADER_TIME: Duration = Duration::from_mins(1);

/// A partition that this shard owns.
pub struct Partition {
    pub(super) log: Rc<Log>,
    pub(super) blocking_work: BlockingWork,
    last_oversized: LastOversized,
    pub(super) role: Watch<Role>,
    /// The last epoch in which this node was the leader, and the high watermark when that epoch
    /// ended.
    last_led: Cell<Option<(LeaderEpoch, Offset)>>,
    /// When this replica took over from another leader, unless that is long ago.
    elected_at: Cell<Option<Monotonic>>,
    /// The latest leader in the metadata.
    named_leader: Cell<Option<NodeId>>,
    /// Whether this is the only replica.
    is_sole_replica: Cell<bool>,
    /// Whether this replica refuses clients because another node may have taken over unnoticed. Its
    /// role is then [`Role::Follower`], whatever the metadata says.
    is_cut_off: Cell<bool>,
    /// Whether this follower is outside the ISR and hears nothing from its leader.
    pub(super) is_stranded: Cell<bool>,
    /// Whether the ISR is large enough to commit records.
    has_min_isr: Cell<bool>,
    /// The stall that replication has reported since the repair task last checked.
    stall: Cell<Option<Stall>>,
    pub(crate) damage: DamageState,
    /// The start offset of the leader's epoch. Until the high watermark reaches it, earlier leaders
    /// may have committed more than this one knows.
    pub(super) epoch_start: Cell<Offset>,
    /// The lowest log start offset among the replicas on live brokers, as known to the leader.
    pub(super) low_watermark: Watch<Offset>,
    /// Called after an append or a change of the log start offset, so that followers are notified
    /// immediately.
    on_log_change: RefCell<Option<Box<dyn Fn()>>>,
    config: RefCell<Rc<TopicConfig>>,
    traffic: Cell<Traffic>,
    /// The rest of the fetched bytes, which fetches on other shards count.
    delivered: SharedCount,
    /// The confirmed transactions, and the leader epoch for which they are confirmed.
    pub(super) confirmations: RefCell<(LeaderEpoch, Confirmations)>,
    /// Called when this leader appends a marker.
    pub(super) on_marker: RefCell<Option<MarkerListener>>,
    /// Set by the first fetch.
    pub(super) watchers: OnceCell<Rc<Watchers>>,
    pub(super) tier_link: TierLink,
    /// The time from which a mirror's leader reports that no copier keeps it up to date.
    pub(super) stale_at: Cell<Monotonic>,
    /// The time at which a copier last said that it had caught up, unless the role has changed since.
    pub(super) fresh_at: Cell<Option<Monotonic>>,
}

/// The record batch bytes that clients have produced and fetched since this node opened the
/// partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) received: ByteCount,
    pub(crate) sent: ByteCount,
}

type MarkerListener = Box<dyn Fn(&Marker, AppendedBatch)>;

pub(crate) type PartitionOffset = (TopicPartition, Offset);

/// A batch that has been appended and assigned its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedBatch {
    /// The offset of its first record.
    pub(crate) first: Offset,
    /// The offset after its last record.
    pub(crate) end: Offset,
    /// The assigned timestamp, if the topic uses `LogAppendTime`.
    pub(crate) log_append_time: Option<TimestampMs>,
    /// The log start offset.
    pub(crate) log_start: Offset,
    /// Whether the batch is a retry that was already in the log.
    pub(crate) duplicate: Duplicate,
    /// The leader epoch at the time of the append. In a later epoch, these offsets may hold
    /// different records.
    pub(super) leader_epoch: LeaderEpoch,
}

/// The replicas that must have a batch before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Only this node.
    Leader,
    /// The whole ISR.
    InSync,
    /// The whole ISR, by the given deadline.
    InSyncBy(Monotonic),
}

/// The reason why a batch was not appended or cannot be acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AppendRejection {
    /// The topic was deleted.
    #[error("the partition no longer exists")]
    Gone,
    #[error("this node does not lead the partition")]
    NotLeader,
    #[error(
        "the topic is a mirror of another cluster's topic, and is read-only until `riverrun mirror promote`"
    )]
    Mirror,
    /// The ISR is smaller than `min.insync.replicas`, so the batch was not appended.
    #[error("too few replicas are in sync")]
    NotEnoughReplicas,
    /// The batch is in the log and may still be committed.
    #[error("the batch was not committed in time")]
    TimedOut,
    /// Like `TimedOut`, but the high watermark cannot advance because the ISR is too small.
    #[error("the batch was not committed in time: too few replicas are in sync")]
    NotEnoughReplicasAfterAppend,
    #[error("the producer's previous batch may be in flight to the previous leader: retry")]
    MustBeRepeated,
    /// The batch failed validation.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The batch cannot be recompressed with the topic's codec.
    #[error(transparent)]
    Recompress(#[from] RecompressError),
    /// The log rejected the batch.
    #[error(transparent)]
    Storage(#[from] AppendError),
    /// The log is offline. The message names the file and the cause.
    #[error("{0}")]
    LogOffline(String),
    /// The coordinator has not confirmed the batch's transaction.
    #[error(transparent)]
    Transaction(TransactionError),
}

/// A failed read or `PartitionOp`.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// The topic was deleted.
    #[error("the partition no longer exists")]
    Gone,
    #[error("this node does not lead the partition")]
    NotLeader,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Storage(#[from] storage::Error),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("the other nodes or the object store did not respond in time")]
    TimedOut,
    /// This replica's high watermark has not caught up yet.
    #[error("the offset is not available yet")]
    NotAvailable,
    #[error("offset {offset} is beyond the high watermark {high_watermark}")]
    BeyondHighWatermark {
        offset: Offset,
        high_watermark: Offset,
    },
}

impl Partition {
    /// Wraps an open log. The partition is a follower until it is given a role.
    pub(crate) fn new(log: Rc<Log>, config: Rc<TopicConfig>, blocking_work: BlockingWork) -> Self {
        log.set_config(config.log());
        Self {
            log,
            blocking_work,
            last_oversized: LastOversized::default(),
            role: Watch::new(Role::Follower),
            last_led: Cell::new(None),
            elected_at: Cell::new(None),
            named_leader: Cell::new(None),
            is_sole_replica: Cell::new(true),
            is_cut_off: Cell::new(false),
            is_stranded: Cell::new(false),
            stall: Cell::new(None),
            damage: DamageState::default(),
            has_min_isr: Cell::new(true),
            epoch_start: Cell::new(Offset::ZERO),
            low_watermark: Watch::new(Offset::ZERO),
            on_log_change: RefCell::new(None),
            config: RefCell::new(config),
            traffic: Cell::default(),
            delivered: SharedCount::default(),
            confirmations: RefCell::new((LeaderEpoch::ZERO, Confirmations::default())),
            on_marker: RefCell::new(None),
            watchers: OnceCell::new(),
            tier_link: TierLink::default(),
            stale_at: Cell::default(),
            fresh_at: Cell::default(),
        }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let mut traffic = self.traffic.get();
        traffic.sent.0 += self.delivered.get();
        traffic
    }

    /// Returns the count of the bytes that were fetched through [`Self::peek`].
    pub(crate) fn delivered(&self) -> SharedCount {
        self.delivered.clone()
    }

    pub(super) fn count(&self, received: ByteCount, sent: ByteCount) {
        self.traffic.update(|it| Traffic {
            received: ByteCount(it.received.0 + received.0),
            sent: ByteCount(it.sent.0 + sent.0),
        });
    }

    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Waits until this replica does not lead in the given epoch.
    pub(crate) async fn epoch_ended(&self, epoch: LeaderEpoch) {
        self.role.wait_until(|&it| it != Role::Leader(epoch)).await;
    }

    /// In a cluster, call this with each state of the partition, before its role changes.
    pub(crate) fn note_leader(&self, partition: &image::Partition, node: NodeId) {
        let before = self.named_leader.get();
        self.named_leader.set(partition.leader.or(before));
        // A node that has just started does not know who led before.
        let may_replace = partition.partition_epoch.0 > 0;
        if partition.leader == Some(node) && before.map_or(may_replace, |it| it != node) {
            self.elected_at.set(Some(runtime::now()));
        }
    }

    /// Returns whether batches may still be in flight to the leader that this replica has replaced.
    pub(crate) fn has_new_leader(&self) -> bool {
        let Some(elected_at) = self.elected_at.get() else {
            return false;
        };
        let is_new = runtime::now().since(elected_at) < NEW_LEADER_TIME;
        self.elected_at.set(is_new.then_some(elected_at));
        is_new
    }

    /// Takes the role that the metadata assigns to `node`.
    pub(crate) fn follow(&self, partition: &image::Partition, node: NodeId) {
        let is_sole_replica = partition.replicas.len() == 1;
        self.is_sole_replica.set(is_sole_replica);
        self.log.set_watermark(if is_sole_replica {
            Watermark::Local
        } else {
            Watermark::Replicated
        });
        if is_sole_replica {
            self.set_cut_off(false);
            self.set_stranded(false);
            self.set_has_min_isr(true);
            self.epoch_start.set(Offset::ZERO);
            self.set_low_watermark(self.log.positions().start);
            *self.on_log_change.borrow_mut() = None;
        }
        self.set_role(if self.is_held() {
            Role::Follower
        } else {
            Role::of(partition, node)
        });
    }

    /// Switches to replicated mode, in which the replica driver sets the role and the high
    /// watermark.
    pub(crate) fn replicate(&self, on_log_change: impl Fn() + 'static) {
        self.is_sole_replica.set(false);
        self.log.set_watermark(Watermark::Replicated);
        *self.on_log_change.borrow_mut() = Some(Box::new(on_log_change));
    }

    pub(crate) fn set_role(&self, role: Role) {
        if self.role.get() != role {
            if let Role::Leader(epoch) = self.role.get() {
                self.last_led.set(Some((epoch, self.high_watermark())));
            }
            if role != Role::Follower {
                // An unclean election may have chosen this replica in the middle of a copy.
                self.log.limit_tombstones_removed(Offset::ZERO);
            }
            self.role.set(role);
            if self.is_mirror() {
                self.stale_at.set(runtime::now().after(COPIER_GRACE));
                self.fresh_at.set(None);
            }
            self.interrupt_fetches();
            // The tasks that follow the log's progress also depend on the role.
            self.log.progress().update(|_| ());
        }
    }

    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.get()
    }

    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        if self.is_cut_off.replace(is_cut_off) != is_cut_off {
            self.interrupt_fetches();
        }
    }

    pub(crate) fn set_stranded(&self, is_stranded: bool) {
        if !self.is_stranded.replace(is_stranded) && is_stranded {
            self.interrupt_fetches();
        }
    }

    /// Returns whether other nodes have replicas of this partition.
    pub(crate) fn is_replicated(&self) -> bool {
        !self.is_sole_replica.get()
    }

    /// Sets whether the ISR is large enough to commit records.
    pub(crate) fn set_has_min_isr(&self, is_enough: bool) {
        self.has_min_isr.set(is_enough);
    }

    pub(crate) fn record_stall(&self, stall: Stall) {
        self.stall.set(Some(stall));
    }

    /// Returns and clears the stall recorded since the last call.
    pub(crate) fn take_stall(&self) -> Option<Stall> {
        self.stall.take()
    }

    /// Fails with [`AppendRejection::NotEnoughReplicas`] if the ISR is too small to commit records.
    pub(crate) fn check_min_isr(&self) -> Result<(), AppendRejection> {
        let is_enough = self.has_min_isr.get();
        is_enough
            .then_some(())
            .ok_or(AppendRejection::NotEnoughReplicas)
    }

    pub fn log(&self) -> &Rc<Log> {
        &self.log
    }

    pub fn id(&self) -> TopicPartition {
        self.log.id().partition
    }

    pub(crate) fn is_online(&self) -> bool {
        self.log.check_online().is_ok()
    }

    /// Sets the start offset of this leader's epoch. Earlier leaders may have committed up to that
    /// offset.
    pub(crate) fn set_epoch_start(&self, start: Offset) {
        self.epoch_start.set(start);
    }

    /// Returns whether this replica enforces retention. Followers adopt the leader's log start
    /// offset instead, unless the partition is tiered.
    pub(crate) fn enforces_retention(&self) -> bool {
        let leads = self.is_sole_replica.get() || self.role() != Role::Follower;
        self.is_online() && (leads || self.tier_link.is_tiered())
    }

    /// Deletes expired records, and notifies the followers of the new log start offset.
    pub(crate) async fn apply_retention(
        &self,
        now: TimestampMs,
    ) -> Result<Option<storage::Expired>, storage::Error> {
        if self.tier_link.is_tiered() {
            self.wake_tiering();
            return Ok(None);
        }
        let _deleting = self.begin_deletion();
        let applied = self.log.apply_retention(now).await;
        if !mutants::is_on(Mutant::NewLogStartNotSent) {
            self.notify_log_change();
        }
        applied
    }

    pub(crate) fn set_config(&self, config: &Rc<TopicConfig>) {
        self.log.set_config(config.log());
        *self.config.borrow_mut() = Rc::clone(config);
    }

    pub(crate) fn config(&self) -> Rc<TopicConfig> {
        Rc::clone(&self.config.borrow())
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.config.borrow().is_mirror()
    }

    /// Returns the offset below which consumers can read.
    pub fn high_watermark(&self) -> Offset {
        self.log.positions().high_watermark
    }

    /// Validates a client's batch and appends it to the log's tail, which assigns its offsets.
    ///
    /// Waits while the shard's tail memory is exhausted, and while a large batch is decompressed.
    /// To preserve order, await each call before making the next.
    ///
    /// A batch of a transaction is rejected, because it needs [`Self::append_transactional`].
    pub(crate) fn append(
        &self,
        records: &Bytes,
        now: TimestampMs,
        first_sequence: FirstSequence,
    ) -> impl Future<Output = Result<AppendedBatch, AppendRejection>> {
        self.append_if(records, now, first_sequence, || false)
    }

    /// Appends a batch. If it is transactional, `is_confirmed` must hold immediately before.
    pub(super) async fn append_if(
        &self,
        records: &Bytes,
        now: TimestampMs,
        first_sequence: FirstSequence,
        is_confirmed: impl Fn() -> bool,
    ) -> Result<AppendedBatch, AppendRejection> {
        let config = self.config();
        // One check is enough, because a topic never becomes a mirror.
        if config.is_mirror() {
            return Err(AppendRejection::Mirror);
        }
        let rules = Rules {
            batch_size_max: config.batch_size_max(),
            record_size_max: config.record_size_max(),
            timestamp_type: config.timestamp_type(),
            timestamp_window: TimestampWindow::around(
                now,
                allow_for_jump(config.timestamp_before_max_ms()),
                config.timestamp_after_max_ms(),
            ),
            keys: config.keys(),
        };
        let validator = BatchValidator {
            rules,
            compression: config.compression(),
        };
        let batch = validator
            .validate(records, &self.blocking_work, &self.last_oversized)
            .await?;
        let batch = batch.checked();
        loop {
            let Role::Leader(leader_epoch) = self.role.get() else {
                return Err(AppendRejection::NotLeader);
            };
            let context = AppendContext {
                now,
                leader_epoch,
                first_sequence,
            };
            if batch.header().attributes().is_transactional() && !is_confirmed() {
                // The retry asks the coordinator, which knows why the transaction has ended.
                return Err(AppendRejection::Transaction(TransactionError::NotAvailable));
            }
            match self.log.append(&batch, context) {
                Ok(appended) => {
                    self.count(ByteCount::from(records.len()), ByteCount::ZERO);
                    self.notify_log_change();
                    return Ok(self.appended_batch(appended, leader_epoch));
                }
                Err(error) => self.prepare_retry(error).await?,
            }
        }
    }

    /// Waits until a failed append can be retried, or fails if it cannot. The disk may hang, so a
    /// change of the role ends the wait too.
    pub(super) async fn prepare_retry(&self, error: AppendError) -> Result<(), AppendRejection> {
        let recovered = Phase::Disk.during(Box::pin(self.recover_from(error)));
        match race(self.role.changed(), recovered).await {
            Either::Left(_) => Ok(()),
            Either::Right(recovered) => recovered,
        }
    }

    async fn recover_from(&self, error: AppendError) -> Result<(), AppendRejection> {
        match error {
            AppendError::Busy => {
                let writable = self.log.until_writable().await;
                writable.map_err(|why| self.append_error(why.into()))
            }
            // The log must record a new leader epoch before the first batch of that epoch.
            AppendError::LeaderEpoch { got, current } if got > current => {
                let started = self.log.start_epoch(got).await;
                started.map_err(|error| match error {
                    storage::Error::Offline(why) => self.append_error(why.into()),
                    _ => self.append_error(Offline::Failed.into()),
                })
            }
            error => Err(self.append_error(error)),
        }
    }

    pub(super) fn notify_log_change(&self) {
        if let Some(on_log_change) = &*self.on_log_change.borrow() {
            on_log_change();
        }
    }

    pub(crate) fn set_low_watermark(&self, offset: Offset) {
        if self.low_watermark.get() != offset {
            self.low_watermark.set(offset);
        }
    }

    /// Converts an append error, adding the fault's description if the log has failed.
    pub(super) fn append_error(&self, error: AppendError) -> AppendRejection {
        match self.log.fault() {
            Some(fault) if error == AppendError::Offline(Offline::Failed) => {
                AppendRejection::LogOffline(fault.text.to_string())
            }
            _ => error.into(),
        }
    }

    pub(super) fn appended_batch(
        &self,
        appended: Appended,
        leader_epoch: LeaderEpoch,
    ) -> AppendedBatch {
        AppendedBatch {
            first: appended.first,
            end: appended.end,
            log_append_time: appended.log_append_time,
            log_start: self.start_offset(),
            duplicate: appended.duplicate,
            leader_epoch,
        }
    }

    /// Waits until an appended batch can be acknowledged.
    pub(crate) async fn acknowledged(
        &self,
        batch: AppendedBatch,
        acks: Acks,
    ) -> Result<AppendedBatch, AppendRejection> {
        // A future that is passed by value is copied, and takes its space once more.
        let reached = pin!(async {
            match acks {
                Acks::Leader => self.log.acknowledged_to(batch.end).await,
                Acks::InSync => self.log.committed_to(batch.end).await,
                Acks::InSyncBy(deadline) => {
                    let committed = pin!(self.log.committed_to(batch.end));
                    match race(committed, pin!(runtime::sleep_until(deadline))).await {
                        Either::Left(committed) => committed,
                        Either::Right(()) => return Err(self.timeout_error()),
                    }
                }
            }
            .map_err(|why| self.append_error(why.into()))
        });
        // Acknowledgements are awaited one at a time, so leadership may have changed since the
        // append, possibly more than once.
        let leads = |role: &Role| *role == Role::Leader(batch.leader_epoch);
        let reached = if self.is_sole_replica.get() {
            reached.await
        } else {
            let epoch_ended = self.role.wait_until(|role| !leads(role));
            match race(epoch_ended, reached).await {
                Either::Left(_) => return self.acknowledged_earlier(batch),
                Either::Right(reached) => reached,
            }
        };
        if !leads(&self.role.get()) {
            return self.acknowledged_earlier(batch);
        }
        reached.map(|()| batch)
    }

    fn timeout_error(&self) -> AppendRejection {
        if self.has_min_isr.get() {
            AppendRejection::TimedOut
        } else {
            AppendRejection::NotEnoughReplicasAfterAppend
        }
    }

    /// Acknowledges a batch if it was committed before its leader epoch ended. Its response may
    /// have been waiting for another partition, and an error would make the producer write the
    /// batch twice.
    fn acknowledged_earlier(&self, batch: AppendedBatch) -> Result<AppendedBatch, AppendRejection> {
        match self.last_led.get() {
            Some((epoch, end)) if epoch == batch.leader_epoch && batch.end <= end => Ok(batch),
            _ => Err(AppendRejection::NotLeader),
        }
    }
}

impl From<ValidationError> for AppendRejection {
    fn from(source: ValidationError) -> Self {
        match source {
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

/// Extends `message.timestamp.before.max.ms` by a jump forward of the clock. After a jump backward,
/// a record with the earlier time stays refused, because retention would delete it on the return.
fn allow_for_jump(before_ms: u64) -> u64 {
    if before_ms >= i64::MAX.unsigned_abs() {
        return before_ms;
    }
    before_ms.saturating_add(runtime::time_bounds().ahead_ms())
}
