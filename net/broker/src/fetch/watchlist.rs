//! The partitions that a connection fetches, with their last known offsets (decision 0046).
//!
//! A watchlist stays subscribed at the owners between fetches, so a fetch reads only the partitions
//! that have changed. An incremental fetch does not even list the partitions that are *at rest*: their
//! client is at the end, knows their offsets, and has sent nothing new for them.
//!
//! A watchlist holds no permissions and no metadata. Every partition that a fetch lists is validated,
//! and after any change of the metadata, which includes the ACLs, it lists all of them.
//!
//! Invariants:
//! 1. A slot's offsets are current while its count of changes equals that of the read that returned
//!    them.
//! 2. A slot that is not wanted has no offsets, so it is read and subscribed again before its use.
//! 3. The watchlists between two fetches stay within their pool. A fetch reserves work memory for
//!    as many slots as it has partitions beyond the list's size, so those that it adds without a
//!    reservation are no more than the pool is charged for.
//! 4. While the list has a [`Basis`], each partition of that session is at rest or has news.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use runtime::Queue;
use types::{ByteCount, Monotonic, Offset, ShardId, TopicPartition};

use crate::api::{ByOwner, Group};
use crate::mutants::{self, Mutant};
use crate::partition::{
    Bell, Isolation, News, PartitionData, Subscriber, Subscription, Wants, WatchlistId,
};
use crate::shard::Shard;

/// The memory of one partition in a watchlist, including its subscription at the owner.
pub(super) const SLOT_SIZE: usize = 320;

/// The memory of a watchlist without its slots.
const WATCHLIST_SIZE: usize = 1024;

/// Clients leave out the partitions for which they have buffered records. A watchlist is replaced
/// once it has this many slots more than twice the partitions of a fetch.
const SPARE_SLOTS_MAX: usize = 1024;

/// A full pool evicts the watchlists that have not been used for this long.
const EVICTABLE_AFTER: Duration = Duration::from_secs(30);

/// The watchlists of one shard's connections.
pub(crate) struct Watchlists {
    /// Those that no fetch is using, by client address, each with the time of its last use.
    idle: RefCell<BTreeMap<SocketAddr, (Watchlist, Monotonic)>>,
    size: Rc<Cell<usize>>,
    size_max: usize,
    next_eviction: Cell<Monotonic>,
}

impl Watchlists {
    pub(super) fn new(size_max: ByteCount) -> Self {
        Self {
            idle: RefCell::default(),
            size: Rc::default(),
            size_max: size_max.as_usize(),
            next_eviction: Cell::new(Monotonic::ZERO),
        }
    }

    /// Returns the memory that is charged to the pool.
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount::from(self.size.get())
    }

    /// Takes a connection's watchlist for a fetch of about `partitions` partitions, or creates one.
    pub(super) fn take(
        &self,
        shard: &Rc<Shard>,
        connection: Option<SocketAddr>,
        isolation: Isolation,
        partitions: usize,
    ) -> Watchlist {
        let kept = connection.and_then(|it| self.idle.borrow_mut().remove(&it));
        if let Some((kept, _)) = kept
            && kept.subscriber.isolation == isolation
            && kept.slots.len() <= 2 * partitions + SPARE_SLOTS_MAX
        {
            return kept;
        }
        let id = WatchlistId {
            shard: shard.id(),
            number: shard.parked.new_number(),
        };
        let bell = Bell::default();
        Watchlist {
            shard: Rc::downgrade(shard),
            subscriber: Arc::new(Subscriber {
                id,
                isolation,
                bell,
            }),
            slots: Vec::new(),
            indexes: hashbrown::HashMap::new(),
            news: Vec::new(),
            basis: None,
            owners: [None; 2],
            selection: 0,
            skips_checks: false,
            pool: Rc::clone(&self.size),
            charged: 0,
        }
    }

    /// Keeps a watchlist for the connection's next fetch, if it fits in the pool.
    pub(super) fn keep(&self, connection: SocketAddr, mut watchlist: Watchlist) {
        let now = runtime::coarse_now();
        let growth = WATCHLIST_SIZE + watchlist.slots.len() * SLOT_SIZE - watchlist.charged;
        let fits = || self.size.get() + growth <= self.size_max;
        let mut idle = self.idle.borrow_mut();
        if !fits() && now >= self.next_eviction.get() {
            self.next_eviction.set(now.after(EVICTABLE_AFTER));
            idle.retain(|_, (_, used)| now.since(*used) < EVICTABLE_AFTER);
        }
        if fits() {
            self.size.update(|size| size + growth);
            watchlist.charged += growth;
            idle.insert(connection, (watchlist, now));
        }
    }

    /// Drops the watchlist of a connection that has ended or moves to another shard.
    pub(crate) fn close(&self, connection: SocketAddr) {
        self.idle.borrow_mut().remove(&connection);
    }
}

/// The watchlist of one connection. Dropping it ends its subscriptions.
pub(super) struct Watchlist {
    shard: Weak<Shard>,
    subscriber: Arc<Subscriber>,
    slots: Vec<Slot>,
    /// It is never iterated, so its order does not matter.
    indexes: hashbrown::HashMap<TopicPartition, usize>,
    news: Vec<News>,
    pub(super) basis: Option<Basis>,
    /// Up to two different owners of the selected partitions.
    owners: [Option<ShardId>; 2],
    /// The number of selections of all partitions.
    selection: u64,
    /// Set only by [`Mutant::FetchChecksChangesLate`].
    skips_checks: bool,
    pool: Rc<Cell<usize>>,
    charged: usize,
}

/// The fields of a request that decide which replicas and records it may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reader {
    /// Whether its version is too old to read from a follower (KIP-392).
    pub(super) needs_leader: bool,
    pub(super) isolation: Isolation,
    /// Whether the request has a replica ID. Followers never use this API, but the claim takes a
    /// follower's permission, as in Kafka.
    pub(super) claims_replica: bool,
}

/// Everything besides its own parameters that decides whether a partition is at rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Basis {
    /// The session's ID, and the epoch of its next request.
    pub(super) session: (i32, i32),
    pub(super) revision: u64,
    pub(super) reader: Reader,
    pub(super) rack: Box<str>,
    /// The size limit of the response, if the fetch has a minimum size.
    pub(super) size_max: Option<ByteCount>,
}

struct Slot {
    partition: TopicPartition,
    owner: ShardId,
    subscription: Arc<Subscription>,
    /// The latest selection that has included the partition, or `None` if it is not wanted.
    selected: Option<u64>,
    known: Option<Known>,
}

impl Slot {
    fn deselect(&mut self) {
        self.subscription.slot.set_wanted(false);
        (self.selected, self.known) = (None, None); // Invariant 2.
    }
}

/// The offsets that a slot's last read has returned.
#[derive(Clone, Copy)]
struct Known {
    changes: u64,
    log_start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
}

impl Watchlist {
    pub(super) fn id(&self) -> WatchlistId {
        self.subscriber.id
    }

    pub(super) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// Makes these partitions wanted, and sets the index of each one's slot. If they are all those of
    /// the fetch, no others stay wanted.
    pub(super) fn select<'a>(
        &mut self,
        shard: &Shard,
        partitions: impl Iterator<Item = (TopicPartition, &'a mut usize)>,
        are_all: bool,
    ) {
        if are_all {
            self.selection += 1;
            self.owners = [None; 2];
        }
        for (partition, index) in partitions {
            *index = self.find_or_add(shard, partition);
            let slot = &mut self.slots[*index];
            if slot.selected.replace(self.selection).is_none() {
                slot.subscription.slot.set_wanted(true);
            }
            if slot.known.map(|it| it.changes) != Some(slot.subscription.slot.changes()) {
                // A replica that has left this node may have come back on another shard.
                slot.owner = shard.router.owner(partition);
            }
            let [first, second] = &mut self.owners;
            if *first.get_or_insert(slot.owner) != slot.owner {
                *second = Some(slot.owner);
            }
        }
        for slot in self.slots.iter_mut().take_while(|_| are_all) {
            if slot.selected.is_some_and(|it| it != self.selection) {
                slot.deselect();
            }
        }
    }

    /// Stops the wake-ups for a partition that has left the session.
    pub(super) fn forget(&mut self, partition: TopicPartition) {
        if let Some(&index) = self.indexes.get(&partition) {
            self.slots[index].deselect();
        }
    }

    pub(super) fn two_owners(&self) -> impl Iterator<Item = ShardId> {
        self.owners.into_iter().flatten()
    }

    fn find_or_add(&mut self, shard: &Shard, partition: TopicPartition) -> usize {
        *self.indexes.entry(partition).or_insert_with(|| {
            let (word, bit) = (
                self.slots.len() / News::SLOTS,
                self.slots.len() % News::SLOTS,
            );
            self.news.resize_with(word + 1, News::default);
            self.slots.push(Slot {
                partition,
                owner: shard.router.owner(partition),
                subscription: Arc::new(Subscription {
                    subscriber: Arc::clone(&self.subscriber),
                    slot: self.news[word].slot(bit),
                }),
                selected: None,
                known: None,
            });
            self.slots.len() - 1
        })
    }

    pub(super) fn owner(&self, index: usize) -> ShardId {
        self.slots[index].owner
    }

    pub(super) fn subscription(&self, index: usize) -> Arc<Subscription> {
        Arc::clone(&self.slots[index].subscription)
    }

    pub(super) fn shared(&self, index: usize) -> &Subscription {
        &self.slots[index].subscription
    }

    pub(super) fn set_lacking(&self, size: u64) {
        self.subscriber.bell.set_lacking(size);
    }

    /// Begins a check, and visits the partitions that have news. Any later change prevents
    /// [`Self::park`].
    pub(super) fn begin_check(&mut self, is_first: bool, mut visit: impl FnMut(TopicPartition)) {
        self.subscriber.bell.clear();
        self.skips_checks = is_first && mutants::is_on(Mutant::FetchChecksChangesLate);
        for (news, slots) in self.news.iter().zip(self.slots.chunks(News::SLOTS)) {
            let mut bits = if self.skips_checks { 0 } else { news.take() };
            while let Some(bit) = bits.lowest_one() {
                visit(slots[bit as usize].partition);
                bits &= bits - 1;
            }
        }
    }

    /// Leaves a slot at rest if a read at `from` has nothing, and otherwise makes the next fetch list it.
    pub(super) fn settle(&self, index: usize, from: Offset, may_rest: bool) {
        let is_read =
            self.unchanged(index, from).is_some() || mutants::is_on(Mutant::UnreadPartitionRests);
        if !(may_rest && is_read) {
            self.slots[index].subscription.slot.add_news();
        }
    }

    /// Asks the owners for a wake-up. Returns `false` if the slots must be checked again instead.
    pub(super) fn park(&mut self, wants: Wants) -> bool {
        if mutants::is_on(Mutant::FetchParksAfterChange) {
            self.subscriber.bell.clear();
        }
        !std::mem::take(&mut self.skips_checks) && self.subscriber.bell.park(wants)
    }

    /// Returns the result of a read at `from` if it is known, which it is at the end of an
    /// unchanged partition.
    pub(super) fn unchanged(&self, index: usize, from: Offset) -> Option<PartitionData> {
        let known = self.slots[index].known?;
        let isolation = self.subscriber.isolation;
        let is_known = from == isolation.end(known.high_watermark, known.last_stable)
            && (self.is_current(index, Some(known.changes)) || self.skips_checks);
        is_known
            .then(|| PartitionData::empty(known.log_start, known.last_stable, known.high_watermark))
    }

    /// Returns whether a partition is unchanged since a read that has found this count.
    pub(super) fn is_current(&self, index: usize, changes: Option<u64>) -> bool {
        changes == Some(self.slots[index].subscription.slot.changes())
    }

    /// Records the result of a read, which is `None` if it has failed.
    pub(super) fn record(&mut self, index: usize, data: Option<&PartitionData>) {
        self.slots[index].known = data.and_then(|data| {
            Some(Known {
                changes: data.changes?,
                log_start: data.log_start,
                last_stable: data.last_stable,
                high_watermark: data.high_watermark,
            })
        });
    }
}

impl Drop for Watchlist {
    fn drop(&mut self) {
        self.pool.update(|size| size - self.charged);
        let mut by_owner = ByOwner::new();
        for (index, slot) in self.slots.iter().enumerate() {
            slot.subscription.slot.set_wanted(false);
            by_owner.push(slot.owner, index, slot.partition);
        }
        let Some(shard) = self.shard.upgrade().filter(|it| !it.is_stopping()) else {
            return;
        };
        // A partition that never changes again would keep its subscriptions forever.
        let id = self.id();
        for Group { owner, parts, .. } in by_owner.into_groups() {
            let sender = Rc::clone(&shard);
            shard.tasks.spawn(Queue::Latency, async move {
                let work = move |owner| unsubscribe(owner, id, parts);
                drop(sender.run_on(owner, Queue::Latency, work).await);
            });
        }
    }
}

async fn unsubscribe(owner: Rc<Shard>, id: WatchlistId, partitions: Vec<TopicPartition>) {
    for partition in partitions {
        if let Some(partition) = owner.partition(partition) {
            partition.unsubscribe(id);
        }
        runtime::yield_if_due().await;
    }
}

#[cfg(test)]
mod tests {
    use config::{NodeConfig, TopicConfig};
    use controller::Image;
    use controller::image::{Configs, Topic};
    use runtime::sim::Simulation;
    use storage::LogId;
    use types::{Incarnation, PartitionIndex, TimestampMs, TopicId};

    use super::*;
    use crate::partition::Partition;
    use crate::shard::{Directories, Directory, OpenParams, ShardRequest, spawn_job};

    const ID: TopicPartition = TopicPartition {
        topic: TopicId([1; 16]),
        partition: PartitionIndex::ZERO,
    };

    fn on_shard<F: Future<Output = ()> + 'static>(test: fn(Rc<Shard>) -> F) {
        let simulation = Simulation::new(1);
        let main = move |mesh| test(Rc::new(Shard::new(mesh, Arc::new(NodeConfig::default()))));
        simulation.join(&simulation.spawn_node("node", 1, main));
    }

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Takes a connection's watchlist, and selects the partition in it.
    fn take(watchlists: &Watchlists, shard: &Rc<Shard>, port: u16) -> Watchlist {
        let connection = Some(address(port));
        let mut watchlist = watchlists.take(shard, connection, Isolation::ReadUncommitted, 1);
        watchlist.select(shard, std::iter::once((ID, &mut 0)), true);
        watchlist
    }

    /// Adds the partition to the shard. A log in an offline directory needs no disk.
    async fn add_partition(shard: &Shard) {
        let directory = Directory {
            path: "/missing".into(),
            has_lost_power: false,
            found: Err("there is no disk".to_owned()),
            scrubs: Arc::default(),
        };
        let params = OpenParams {
            dropped: Vec::new(),
            directories: Directories {
                list: vec![directory],
                is_complete: true,
                cache_shares: Arc::default(),
                append_times: Arc::default(),
            },
            image: Image::empty(),
            placed: Vec::new(),
            cluster_id: String::new(),
            directory_id: [0; 16],
            cluster: None,
        };
        let image = Box::pin(shard.open(params)).await.unwrap();
        let topic = Topic {
            id: ID.topic,
            name: "t".parse().unwrap(),
            created_at: TimestampMs(0),
            partitions: Vec::new(),
            configs: Configs::new(),
        };
        let config = Rc::new(TopicConfig::effective(&shard.config, &image, &topic));
        let id = LogId {
            partition: ID,
            incarnation: Incarnation(1),
        };
        let log = shard.stores().unwrap().create_log(id, config.log());
        let partition = Partition::new(log, config, shard.blocking_work.clone());
        shard.table.insert(Rc::new(partition));
    }

    #[test]
    fn a_full_pool_keeps_no_watchlist_until_another_is_evictable() {
        on_shard(|shard| async move {
            let size = ByteCount::from(WATCHLIST_SIZE + SLOT_SIZE);
            let watchlists = Watchlists::new(size);
            let fetch = |port| {
                let watchlist = take(&watchlists, &shard, port);
                let id = watchlist.id();
                watchlists.keep(address(port), watchlist);
                assert_eq!(watchlists.size(), size);
                id
            };
            let first = fetch(1);
            assert_ne!(fetch(2), fetch(2));
            assert_eq!(fetch(1), first);
            runtime::sleep(EVICTABLE_AFTER).await;
            assert_eq!(fetch(2), fetch(2));
            assert_ne!(fetch(1), first);
        });
    }

    #[test]
    fn a_dropped_watchlist_leaves_no_subscription_at_the_owner() {
        on_shard(|shard| async move {
            add_partition(&shard).await;
            let partition = shard.partition(ID).unwrap();
            let watchlist = take(&Watchlists::new(ByteCount::ZERO), &shard, 1);
            let subscription = watchlist.subscription(0);
            let subscribe = || partition.subscribe(&subscription, ByteCount(1), || Box::new(drop));
            assert_eq!(subscribe(), Some(0));
            drop(watchlist);
            assert_eq!(Arc::strong_count(&subscription), 2);
            let Some((_, ShardRequest::Run(job), responder)) = shard.mesh.incoming().await else {
                panic!("the watchlist has sent no job");
            };
            spawn_job(&shard, &(), job, responder);
            shard.tasks.join_all().await;
            assert_eq!(subscribe(), None);
            assert_eq!(Arc::strong_count(&subscription), 1);
        });
    }
}
