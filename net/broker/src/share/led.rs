//! A share-partition that this shard leads: its state machine, its readers and its buffers.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::ShareConfig;
use coordinator::GroupId;
use runtime::{Either, Semaphore, Watch, race};
use share::{AckError, Acknowledgement, Outcome, RECORD_BYTES, SharePartition, Ticket};
use types::{ErrorCode, LeaderEpoch, Monotonic, Offset, TopicPartition};
use wire::messages::share_acknowledge::AcknowledgementBatch;

use super::buffer::Buffer;
use super::memory::{Account, Allowance, Charge};
use super::readers::{Readers, Waiter};
use super::sessions::{End, Handle};
use crate::mutants::shares::{Mutant, is_on};
use crate::partition::{Isolation, Partition, Role};
use crate::shard::Shard;

/// The memory of a share-partition and its task, without its group ID.
const LED_SIZE: usize = 4 << 10;

/// One buffer is for new records and one for redeliveries, which may be far behind them.
const BUFFERS_MAX: usize = 2;

/// A buffer is dropped after this time, so that an idle queue holds no records, and compacted
/// records are not delivered for long.
const BUFFER_LIFETIME: Duration = Duration::from_secs(1);

/// A buffer that is kept for later fetches.
struct Kept {
    buffer: Rc<Buffer>,
    expires: Monotonic,
    _charge: Charge,
}

pub(super) struct Led {
    pub(super) shard: Rc<Shard>,
    pub(super) group: GroupId,
    pub(super) partition: Rc<Partition>,
    pub(super) epoch: LeaderEpoch,
    /// Call [`Self::settle`] after changing it.
    pub(super) machine: RefCell<SharePartition>,
    pub(super) readers: RefCell<Readers>,
    /// Lets concurrent fetches share one read.
    pub(super) reading: Semaphore,
    /// Set after every change.
    pub(super) changed: Watch<()>,
    /// Set when a call has completed, and at the end.
    pub(super) called: Watch<()>,
    /// The time of the latest request.
    pub(super) used: Cell<Monotonic>,
    /// No further fetch is woken before this time, unless one has been here meanwhile.
    pub(super) next_wake: Cell<Monotonic>,
    /// The error for all further requests, once the driver has ended.
    pub(super) end: Cell<Option<ErrorCode>>,
    /// Whether a task copies the dead letters.
    pub(super) is_copying: Cell<bool>,
    /// Whether some of them could not be copied at their last attempt.
    pub(super) is_blocked: Cell<bool>,
    /// Charges the group, and the user whose fetch came first.
    pub(super) memory: Allowance,
    /// Oldest first.
    buffers: RefCell<Vec<Kept>>,
    records: Charge,
    _entry: Charge,
}

impl Led {
    /// Returns `None` if the pool is full.
    pub(super) fn new(
        shard: &Rc<Shard>,
        group: &GroupId,
        (partition, epoch): (Rc<Partition>, LeaderEpoch),
        memory: &Allowance,
    ) -> Option<Self> {
        let entry = memory.charge(Account::Entries, LED_SIZE + group.as_str().len())?;
        Some(Self {
            shard: Rc::clone(shard),
            group: group.clone(),
            partition,
            epoch,
            machine: RefCell::new(SharePartition::new(epoch)),
            readers: RefCell::default(),
            reading: Semaphore::new(1),
            changed: Watch::new(()),
            called: Watch::new(()),
            used: Cell::new(runtime::now()),
            next_wake: Cell::new(Monotonic::ZERO),
            end: Cell::new(None),
            is_copying: Cell::new(false),
            is_blocked: Cell::new(false),
            memory: memory.clone(),
            buffers: RefCell::default(),
            records: memory.empty_charge(Account::Records),
            _entry: entry,
        })
    }

    pub(super) fn config(&self) -> ShareConfig {
        let image = self.shard.image();
        (self.shard.config.share).config(image.group_configs(self.group.as_str()))
    }

    pub(super) fn warn(&self, text: &str, reason: &str) {
        let (group, id) = (self.group.as_str(), self.partition.id());
        let topic = self.shard.topic_name(id.topic);
        tracing::warn!(group, topic, partition = %id.partition, reason, "{text}");
    }

    /// Fails if requests must no longer be served. The driver may not have noticed it yet.
    pub(super) fn check(&self) -> Result<(), ErrorCode> {
        if self.partition.role() != Role::Leader(self.epoch) || self.shard.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.end.get().map_or(Ok(()), Err)
    }

    /// Accounts for a change of the machine, and tells the driver.
    pub(super) fn settle(&self) {
        self.charge_records();
        self.changed.set(());
    }

    pub(super) fn charge_records(&self) {
        let count = self.machine.borrow().unfinished() as usize;
        self.records.resize(count * RECORD_BYTES);
    }

    /// Returns the offset from which a reader with this barrier can acquire now.
    pub(super) fn available(&self, config: &ShareConfig, barrier: Ticket) -> Option<Offset> {
        let (log, now) = (self.partition.log(), runtime::now());
        let (positions, mut machine) = (log.positions(), self.machine.borrow_mut());
        let log_start = self.partition.start_offset();
        machine.set_mirror_start(now, self.partition.is_mirror(), log_start);
        machine.set_log_start(now, log_start);
        // The last stable offset is unknown until a read has loaded the transactions.
        let end = if config.is_read_committed && !log.lacks_transactions() {
            positions.last_stable
        } else {
            positions.high_watermark
        };
        // Local records do not wait for older ones that are only in the object store.
        let local = self.partition.locally_readable_from();
        for from in [Offset::ZERO, local] {
            machine.set_readable_from(from);
            let next = machine.next_offset(now, &config.limits, (barrier, self.memory.room()));
            let next = next.filter(|&next| next < end)?;
            // Clients queue errors in front of records, so only a group that is stuck gets them.
            let is_passed = next < local
                && machine.has_reached(local)
                && (self.partition.tiered()).is_some_and(|it| it.objects.has_failed(next));
            if !is_passed && !self.partition.awaits_download(next) {
                return Some(next);
            }
        }
        None
    }

    /// Applies a member's acknowledgements. They have succeeded once the ticket is stored.
    pub(super) fn acknowledge(
        &self,
        member: &str,
        batches: &[AcknowledgementBatch],
    ) -> Result<Option<Ticket>, ErrorCode> {
        self.check()?;
        let acks: Vec<_> = batches.iter().map(acknowledgement).collect();
        let (now, limits) = (runtime::now(), self.config().limits);
        let result = (self.machine.borrow_mut()).acknowledge(now, &limits, member, &acks);
        self.used.set(now);
        if is_on(Mutant::WakeUpLost) {
            self.next_wake.set(now.after(limits.lock_duration));
        }
        self.settle();
        result.map_err(|error| match error {
            AckError::Invalid => ErrorCode::InvalidRequest,
            AckError::NotHeld | AckError::RenewForbidden => ErrorCode::InvalidRecordState,
        })
    }

    /// Waits until an acknowledgement is stored (D1) or can no longer be, but not beyond `end`.
    pub(super) async fn stored(&self, ticket: Ticket, end: Monotonic) -> Result<(), ErrorCode> {
        let outcome = || self.machine.borrow().outcome(ticket);
        let is_decided = |(): &()| outcome() != Outcome::Pending || self.end.get().is_some();
        let decided = race(
            self.called.wait_until(is_decided),
            runtime::sleep_until(end),
        );
        let is_late = matches!(decided.await, Either::Right(()));
        match outcome() {
            Outcome::Stored => Ok(()),
            Outcome::Pending if is_late => Err(ErrorCode::RequestTimedOut),
            Outcome::Pending | Outcome::Lost => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Releases the records of a session that has ended (W7). Returns its fetch if that needs a
    /// wake-up.
    pub(super) fn release(&self, session: &Handle, end: End) -> Option<Arc<Waiter>> {
        if self.check().is_err() || self.readers.borrow().is_replaced(session) {
            return None;
        }
        let (now, limits) = (runtime::now(), self.config().limits);
        let (mut machine, member) = (self.machine.borrow_mut(), &session.member);
        match end {
            End::Closed => machine.close_session(now, &limits, member, session.opened),
            End::Disconnected => machine.end_session(now, &limits, member),
        }
        drop(machine);
        self.settle();
        self.readers.borrow_mut().detach(&session.member)
    }

    /// Returns the newest buffer that has an offset.
    pub(super) fn buffer(&self, from: Offset, isolation: Isolation) -> Option<Rc<Buffer>> {
        let buffers = self.buffers.borrow();
        let mut all = buffers.iter().rev().map(|it| &it.buffer);
        (all.find(|it| it.isolation == isolation && it.contains(from))).map(Rc::clone)
    }

    /// Keeps a buffer if the pool has room for it.
    pub(super) fn keep(&self, buffer: &Rc<Buffer>) {
        let mut buffers = self.buffers.borrow_mut();
        if buffers.len() == BUFFERS_MAX {
            // Records before the new buffer are finished or locked, or it would begin with them.
            let is_passed = |it: &Kept| it.buffer.offsets.end <= buffer.offsets.start;
            let passed = buffers.iter().position(is_passed);
            buffers.remove(passed.unwrap_or(0));
        }
        let charge = self.memory.charge(Account::Buffers, buffer.memory());
        buffers.extend(charge.map(|charge| Kept {
            buffer: Rc::clone(buffer),
            expires: runtime::now().after(BUFFER_LIFETIME),
            _charge: charge,
        }));
    }

    /// Drops old buffers, and returns when the next one is due.
    pub(super) fn expire_buffers(&self, now: Monotonic) -> Option<Monotonic> {
        let mut buffers = self.buffers.borrow_mut();
        buffers.retain(|it| it.expires > now);
        buffers.first().map(|it| it.expires)
    }
}

pub(super) fn isolation_of(config: &ShareConfig) -> Isolation {
    if config.is_read_committed {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    }
}

pub(super) fn acknowledgement(batch: &AcknowledgementBatch) -> Acknowledgement<'_> {
    Acknowledgement {
        first: batch.first_offset,
        last: batch.last_offset,
        types: &batch.acknowledge_types,
    }
}

/// Returns a partition that this shard leads, and its leader epoch.
pub(super) fn leader(
    shard: &Shard,
    id: TopicPartition,
) -> Result<(Rc<Partition>, LeaderEpoch), ErrorCode> {
    let partition = shard.partition(id).filter(|_| !shard.is_stopping());
    let partition = partition.ok_or(ErrorCode::NotLeaderOrFollower)?;
    match partition.role() {
        _ if !partition.is_online() => Err(ErrorCode::KafkaStorageError),
        Role::Leader(epoch) => Ok((partition, epoch)),
        Role::Follower => Err(ErrorCode::NotLeaderOrFollower),
    }
}
