//! A shard's state of share groups, and the messages that end sessions.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use config::Pool;
use coordinator::GroupId;
use runtime::{LogRateLimiter, Queue, Semaphore, Sender};
use share::Counts;
use types::{
    BrokerEpoch, ByteCount, Latencies, Monotonic, NodeId, PartitionIndex, ShardId, TopicId,
    TopicPartition,
};
use wire::cluster::shares::Snapshot;

use super::led::Led;
use super::memory::Memory;
use super::sessions::{End, Handle, Sessions, connection_of};
use crate::coordinators::Peers;
use crate::groups::Coordinators;
use crate::metrics::GroupCounts;
use crate::shard::{Pending, Shard, Sharded, log_event};

/// The number of groups whose records a shard counts. The one that has been idle longest is dropped.
const COUNTED_GROUPS_MAX: usize = 1_000;

/// The number of batches of dead letters that a shard builds or sends at a time, which bounds their
/// memory.
const COPIES_MAX: u64 = 16;

/// The Stores of one group that leave in the same call, each with the sender for its code. There is
/// at most one for each share-partition, so the pool limits their size.
type Gathered = Vec<(Snapshot, Sender<i8>)>;

pub(crate) struct Shares {
    pub(super) shard: Rc<Shard>,
    pub(super) sharded: Sharded<Self>,
    pub(super) coordinators: Rc<Coordinators>,
    pub(super) peers: Peers,
    pub(super) gathered: RefCell<BTreeMap<GroupId, Gathered>>,
    pub(super) memory: Rc<Memory>,
    pub(super) sessions: RefCell<Sessions>,
    pub(super) led: RefCell<BTreeMap<(GroupId, TopicPartition), Rc<Led>>>,
    /// The share-partitions whose starts are being found and stored.
    pub(super) starting: RefCell<BTreeSet<(GroupId, TopicPartition)>>,
    /// The registration of the last leader that did not know the call that finds starts.
    pub(super) old_leader: Cell<Option<(NodeId, BrokerEpoch)>>,
    /// The counts of each group, and the time of their last change.
    pub(super) counts: RefCell<BTreeMap<GroupId, (GroupCounts, Monotonic)>>,
    pub(super) copies: Semaphore,
    /// The time until which each user has paid for decompressing large batches again.
    pub(super) repeats: RefCell<BTreeMap<types::Principal, Monotonic>>,
    /// The time before which no leader is asked to resume its dead letters, or `None` during a call.
    pub(super) next_resume: Cell<Option<Monotonic>>,
    pub(super) store_times: RefCell<Latencies>,
    pub(super) warnings: LogRateLimiter,
}

impl Shares {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        sharded: Sharded<Self>,
        coordinators: &Rc<Coordinators>,
    ) -> Self {
        let shards = shard.mesh.shards();
        let size = shard.config.pool_size(Pool::Shares, shards);
        let sessions_max = shard.config.share.sessions_max.div_ceil(shards.into());
        Self {
            shard: Rc::clone(shard),
            sharded,
            coordinators: Rc::clone(coordinators),
            peers: Peers::default(),
            gathered: RefCell::default(),
            memory: Memory::new(size, sessions_max),
            sessions: RefCell::default(),
            led: RefCell::default(),
            starting: RefCell::default(),
            old_leader: Cell::new(None),
            counts: RefCell::default(),
            copies: Semaphore::new(COPIES_MAX),
            repeats: RefCell::default(),
            next_resume: Cell::new(Some(Monotonic::ZERO)),
            store_times: RefCell::default(),
            warnings: LogRateLimiter::default(),
        }
    }

    pub(crate) fn memory(&self) -> ByteCount {
        ByteCount::from(self.memory.used())
    }

    /// Returns the shard that has a member's session.
    pub(super) fn home(&self, member: &str) -> ShardId {
        let add = |hash: u16, byte| hash.wrapping_mul(31).wrapping_add(u16::from(byte));
        ShardId(member.bytes().fold(0, add) % self.shard.router.shards())
    }

    pub(super) fn find(&self, group: &GroupId, id: TopicPartition) -> Option<Rc<Led>> {
        self.led.borrow().get(&(group.clone(), id)).map(Rc::clone)
    }

    /// Ends the sessions that a connection has opened. A node that stops releases nothing, because
    /// that would count as a failed attempt (W7).
    pub(crate) fn disconnect(self: &Rc<Self>, session: &server::Session) {
        if self.shard.is_stopping() {
            return;
        }
        let (this, connection) = (Rc::clone(self), connection_of(session));
        self.shard.tasks.spawn(Queue::Latency, async move {
            let end = move |_, it: Rc<Self>| {
                std::future::ready(it.sessions.borrow_mut().disconnect(connection))
            };
            for ended in this.sharded.run_on_all(Queue::Latency, end).await {
                for session in ended.await.unwrap_or_default() {
                    drop(this.release(session, End::Disconnected).await);
                }
            }
        });
    }

    /// Tells every shard to release the records of a session that has ended. Call this on the
    /// connection's shard, so that the acknowledgements which it has sent come first.
    pub(super) async fn release(&self, session: Arc<Handle>, end: End) -> Vec<Pending<()>> {
        let release = move |_, it: Rc<Self>| {
            it.release_here(&session, end);
            async {}
        };
        self.sharded.run_on_all(Queue::Latency, release).await
    }

    fn release_here(&self, session: &Handle, end: End) {
        let first = TopicPartition {
            topic: TopicId::ZERO,
            partition: PartitionIndex::ZERO,
        };
        let all = self.led.borrow();
        let from = all.range((session.group.clone(), first)..);
        for ((_, id), led) in from.take_while(|((group, _), _)| *group == session.group) {
            if let Some(waiter) = led.release(session, end) {
                waiter.wake(&self.shard, *id);
            }
        }
    }

    /// Moves the counts of a share-partition to its group, where they outlast it.
    pub(super) fn count(&self, led: &Led, now: Monotonic) {
        let new = led.machine.borrow_mut().take_counts();
        if new == Counts::default() {
            return;
        }
        self.log_archived(led, new);
        self.update_counts(led, now, |it| it.records += new);
    }

    pub(super) fn update_counts(
        &self,
        led: &Led,
        now: Monotonic,
        add: impl FnOnce(&mut GroupCounts),
    ) {
        let mut all = self.counts.borrow_mut();
        if all.len() >= COUNTED_GROUPS_MAX
            && !all.contains_key(&led.group)
            && let Some(oldest) = all.iter().min_by_key(|it| it.1.1).map(|it| it.0.clone())
        {
            all.remove(&oldest);
        }
        let empty = (GroupCounts::default(), now);
        let (counts, changed) = all.entry(led.group.clone()).or_insert(empty);
        add(counts);
        *changed = now;
    }

    /// Logs the records that a group will not deliver again, although no member has finished them.
    fn log_archived(&self, led: &Led, new: Counts) {
        let given_up = if led.is_copying.get() {
            "their group no longer has a dead-letter topic, or they have passed through too many"
        } else {
            "they have reached share.delivery.count.limit"
        };
        let deleted = "they were deleted from the log before they were finished";
        for (count, reason) in [(new.given_up, given_up), (new.deleted, deleted)] {
            if count > 0 {
                let (group, id) = (runtime::loggable(led.group.as_str()), led.partition.id());
                log_event!(info, self.shard.events.deletions, None, (group, id, reason), "a share group archived records", {
                    group,
                    topic = self.shard.topic_name(id.topic),
                    partition = %id.partition,
                    count,
                    reason
                });
            }
        }
    }
}
