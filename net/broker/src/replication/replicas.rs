//! The replicated partitions of one shard, with their drivers, fetchers and timers.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use config::Pool;
use controller::Image;
use replica::{
    Broker, Circumstances, Fetch, FetchResponse, LagLimits, Leader, LeadershipCheck, PeerLatency,
    Peers, Progress, Proposal, Removal, Sample, StallWatch, Work,
};
use runtime::{LocalQueue, Queue, TaskGroup, Watch, race};
use storage::{RefetchNote, ShardStore};
use types::{ByteCount, Monotonic, NodeId, Offset, ShardId, TopicPartition};
use wire::cluster::calls;

use super::buffers::{Buffers, Records};
use super::fetcher::{Followers, ReplicaFetcher};
use super::messages::{Detour, FetchRequest, Mailbox};
use super::replica::{ReplicaDriver, ReplicaHost};
use super::throttle::{Rates, Throttle, ThrottleSchedule};
use crate::controller::ControllerClient;
use crate::metrics::IsrCounts;
use crate::mutants::{Mutant, is_on};
use crate::partition::Partition;
use crate::repair::{Downloads, watch_note};
use crate::rpc::Dialer;
use crate::shard::{ControllerContact, NodeHealth, PeerLatencies, Shard, Sharded};

/// The interval at which the log ends of leaderless partitions are reported to the controller.
const LOG_ENDS_INTERVAL: Duration = Duration::from_millis(500);

/// The delay of the first report. After a crash of all replicas, the election waits for it.
const LOG_ENDS_DELAY: Duration = Duration::from_millis(50);

/// A partition has only a few detours under way, so only a hung shard lets them reach this limit.
const DETOURS_MAX: usize = 1 << 18;

/// The callback for a change of a partition's role.
pub(crate) type OnRoleChange = Box<dyn Fn(&Rc<Partition>)>;

/// A shard's state for all partitions that have more than one replica.
pub(crate) struct Replicas {
    this: Weak<Self>,
    owner: Weak<Shard>,
    node: NodeId,
    shard: ShardId,
    shards: u16,
    image: Rc<RefCell<Image>>,
    pub(super) controller: Rc<ControllerClient>,
    limits: LagLimits,
    on_role_change: OnRoleChange,
    /// The number of role changes of this shard's replicas.
    leader_changes: Cell<u64>,
    /// The revision of the metadata that has this shard's latest handover.
    handover_revision: Cell<u64>,
    /// Set when replication starts.
    dialer: OnceCell<Rc<Dialer>>,
    downloads: OnceCell<Rc<Downloads>>,
    is_started: Cell<bool>,
    drivers: RefCell<BTreeMap<TopicPartition, Rc<ReplicaDriver>>>,
    fetchers: RefCell<BTreeMap<NodeId, Rc<ReplicaFetcher>>>,
    pub(super) detours: LocalQueue<(FetchRequest, Detour)>,
    /// The number of open connections from each follower node, and the time of its last change.
    connections: RefCell<BTreeMap<NodeId, (usize, Monotonic)>>,
    /// The latencies that the leaders know.
    latencies: RefCell<PeerLatencies>,
    /// The leaders' samples since the last call of [`Self::check_peers`].
    work: RefCell<BTreeMap<NodeId, Work>>,
    /// The progress of each follower node in that time.
    progress: RefCell<BTreeMap<NodeId, Rc<RefCell<Progress>>>>,
    pub(super) stalls: RefCell<StallWatch>,
    pub(super) isr_counts: RefCell<IsrCounts>,
    /// The followers outside the ISR, and the leaders that keep a slow node out of it.
    watched: RefCell<BTreeSet<TopicPartition>>,
    proposals: RefCell<Vec<calls::Proposal>>,
    has_proposals: Watch<()>,
    /// The local partitions that have no leader.
    leaderless: RefCell<BTreeSet<TopicPartition>>,
    has_leaderless: Watch<()>,
    timers: RefCell<BTreeSet<(Monotonic, TopicPartition)>>,
    timer_set: Watch<()>,
    pub(super) throttle: Rc<Throttle>,
    pub(super) buffers: Rc<Buffers>,
    /// The most that a stream sends ahead of what its follower has persisted.
    pub(super) window: ByteCount,
    /// The removed drivers whose log operation has not ended.
    finishing: TaskGroup,
    tasks: TaskGroup,
}

impl Replicas {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        controller: &Rc<ControllerClient>,
        schedule: Sharded<ThrottleSchedule>,
        on_role_change: OnRoleChange,
    ) -> Rc<Self> {
        let (config, shards) = (&shard.config, shard.mesh.shards());
        let pool = config.pool_size(Pool::Replication, shards);
        Rc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            owner: Rc::downgrade(shard),
            node: shard.node(),
            shard: shard.id(),
            shards,
            image: shard.shared_image(),
            controller: Rc::clone(controller),
            limits: LagLimits {
                time: config.replica_lag_max,
                latency: config.replica_latency_max,
            },
            on_role_change,
            leader_changes: Cell::new(0),
            handover_revision: Cell::new(0),
            dialer: OnceCell::new(),
            downloads: OnceCell::new(),
            is_started: Cell::new(false),
            drivers: RefCell::default(),
            fetchers: RefCell::default(),
            detours: LocalQueue::new(DETOURS_MAX),
            latencies: RefCell::new(shard.health().peer_latencies()),
            work: RefCell::default(),
            progress: RefCell::default(),
            stalls: RefCell::default(),
            isr_counts: RefCell::default(),
            connections: RefCell::default(),
            watched: RefCell::default(),
            proposals: RefCell::default(),
            has_proposals: Watch::new(()),
            leaderless: RefCell::default(),
            has_leaderless: Watch::new(()),
            timers: RefCell::default(),
            timer_set: Watch::new(()),
            throttle: Rc::new(Throttle::new(schedule)),
            buffers: Rc::new(Buffers::new(pool)),
            window: config.replication_window.unwrap_or(pool),
            finishing: TaskGroup::new(),
            tasks: TaskGroup::new(),
        })
    }

    /// Starts replication. Call this once the broker has registered and can reach other nodes.
    pub(crate) fn start(self: &Rc<Self>, dialer: Rc<Dialer>) {
        let is_first = self.dialer.set(dialer).is_ok();
        assert!(is_first, "a shard starts once");
        self.is_started.set(true);
        let replicas = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            replicas.run_timers().await;
        });
        let (replicas, waiting) = (Rc::clone(self), self.all());
        self.tasks.spawn(Queue::Latency, async move {
            replicas.start_each(waiting).await;
        });
    }

    /// Starts the drivers, yielding in between so that a large number of them cannot delay broker
    /// heartbeats.
    async fn start_each(&self, waiting: Vec<Rc<ReplicaDriver>>) {
        for driver in waiting {
            if self.is_current(&driver) {
                driver.start();
            }
            runtime::yield_if_due().await;
        }
    }

    fn all(&self) -> Vec<Rc<ReplicaDriver>> {
        self.drivers.borrow().values().map(Rc::clone).collect()
    }

    /// Returns the driver that sent a fetch, unless its log has since been replaced.
    pub(super) fn sender_of(&self, request: &FetchRequest) -> Option<Rc<ReplicaDriver>> {
        let driver = self.driver(request.id);
        driver.filter(|it| it.partition().log().id().incarnation == request.incarnation)
    }

    /// Applies the current metadata to a partition's driver, creating the driver if necessary.
    pub(crate) fn follow(self: &Rc<Self>, partition: &Rc<Partition>) {
        let id = partition.id();
        let known = self.driver(id);
        if let Some(known) = known.filter(|known| Rc::ptr_eq(known.partition(), partition)) {
            known.follow();
            return;
        }
        let host: Weak<Self> = Rc::downgrade(self);
        let driver = ReplicaDriver::new(
            self.node,
            Rc::clone(partition),
            Rc::clone(&self.image),
            self.limits,
            host,
        );
        let previous = self.drivers.borrow_mut().insert(id, Rc::clone(&driver));
        if let Some(previous) = previous {
            self.stop(previous);
        }
        if self.is_started.get() {
            driver.start();
        }
    }

    /// Returns whether a partition's driver must be kept even without other replicas. Cancelling a
    /// truncation halfway would take the log offline.
    pub(crate) fn is_busy(&self, partition: &Rc<Partition>) -> bool {
        let drivers = self.drivers.borrow();
        let driver = drivers.get(&partition.id());
        driver.is_some_and(|it| Rc::ptr_eq(it.partition(), partition) && it.is_busy())
    }

    /// Stops the driver of a partition that was removed from this node or has only one replica
    /// left.
    pub(crate) fn forget(&self, id: TopicPartition) {
        let previous = self.drivers.borrow_mut().remove(&id);
        if let Some(previous) = previous {
            self.stop(previous);
        }
        self.set_leaderless(id, false);
        self.set_watched(id, false);
    }

    /// Stops a driver. A log that stays in use would go offline if its truncation were cancelled.
    fn stop(&self, driver: Rc<ReplicaDriver>) {
        let is_in_use = driver.is_busy() && driver.partition().is_online();
        if !is_in_use || is_on(Mutant::TruncationCancelled) {
            return driver.stop();
        }
        driver.resign();
        self.finishing.spawn(Queue::Latency, async move {
            driver.until_idle().await;
            driver.stop();
        });
    }

    /// Resigns all roles, and waits for the log operations in progress, which the closing of their
    /// store would make fail.
    pub(crate) async fn finish(&self) {
        if is_on(Mutant::TruncationCancelled) {
            return;
        }
        self.resign();
        for driver in self.all() {
            driver.until_idle().await;
        }
        self.finishing.join_all().await;
    }

    /// Returns the check that confirms that there is no newer leader. Returns `None` if this node
    /// is not the leader or has the only replica.
    pub(crate) fn leadership_check(&self, id: TopicPartition) -> Option<LeadershipCheck> {
        self.drivers.borrow().get(&id)?.leadership_check()
    }

    /// Returns whether this node leads a partition with an in-sync follower whose log starts at or
    /// below `from`.
    pub(super) fn has_follower_from(&self, id: TopicPartition, from: Offset) -> bool {
        let drivers = self.drivers.borrow();
        drivers
            .get(&id)
            .is_some_and(|it| it.has_follower_from(from))
    }

    /// Applies the node's contact with the controller to every replica, and returns the partitions
    /// that this node refuses although it leads them according to its metadata.
    pub(super) async fn check_contact(
        &self,
        contact: ControllerContact,
        session_timeout: Duration,
    ) -> BTreeSet<TopicPartition> {
        let mut refused = BTreeSet::new();
        for driver in self.all() {
            // The driver may have been replaced since the last yield.
            if self.is_current(&driver) && driver.check_contact(contact, session_timeout) {
                refused.insert(driver.partition().id());
            }
            runtime::yield_if_due().await;
        }
        refused
    }

    /// Passes the leaders' samples to the node, and the node's measure of its peers to the leaders.
    /// In a healthy cluster, this visits no partition.
    pub(super) async fn check_peers(&self, health: &NodeHealth, session_timeout: Duration) {
        let latencies = health.peer_latencies();
        if !Arc::ptr_eq(&self.latencies.replace(Arc::clone(&latencies)), &latencies) {
            for driver in self.all() {
                if self.is_current(&driver) && driver.is_elected() {
                    driver.follow();
                }
                runtime::yield_if_due().await;
            }
        }
        let watched: Vec<TopicPartition> = self.watched.borrow().iter().copied().collect();
        for id in watched {
            if let Some(driver) = self.driver(id) {
                driver.check_leader(session_timeout);
                driver.for_each_barred(|it| {
                    self.work.borrow_mut().entry(it).or_default().is_barred = true;
                });
            }
            runtime::yield_if_due().await;
        }
        let mut work = self.work.take();
        for (&node, progress) in &*self.progress.borrow() {
            work.entry(node).or_default().progress = progress.take();
        }
        health.add_peer_work(work);
    }

    /// Returns the partitions that this node leads and that `is_selected` accepts.
    pub(super) async fn led(&self, is_selected: impl Fn(&Leader) -> bool) -> Vec<TopicPartition> {
        let mut selected = Vec::new();
        for driver in self.all() {
            if driver.with_leader(&is_selected) == Some(true) && self.is_current(&driver) {
                selected.push(driver.partition().id());
            }
            runtime::yield_if_due().await;
        }
        selected
    }

    /// Returns the reason for which this node has proposed to remove a follower, if it has.
    pub(super) fn proposed_removal(&self, id: TopicPartition, node: NodeId) -> Option<Removal> {
        (self.driver(id)?).with_leader(|it| it.proposed_removal(node))?
    }

    pub(super) fn progress_of(&self, follower: NodeId) -> Rc<RefCell<Progress>> {
        Rc::clone(self.progress.borrow_mut().entry(follower).or_default())
    }

    /// Returns the partitions that this node leads without any of their in-sync followers, although
    /// the controller hears from those.
    ///
    /// A follower that waits for its disk is silent too, so only a missing connection counts. One
    /// that has died is fenced before `session_timeout` has passed here.
    pub(super) async fn without_followers(&self, session_timeout: Duration) -> Vec<TopicPartition> {
        let disconnected: BTreeSet<NodeId> = {
            let (image, connections) = (self.image.borrow(), self.connections.borrow());
            let is_gone = |&(count, at): &(usize, Monotonic)| {
                count == 0 && runtime::now().since(at) >= session_timeout
            };
            let brokers = image.brokers();
            let active = brokers.filter(|(_, it)| it.is_active() && !it.is_dedicated_controller());
            let others = active.map(|(node, _)| node).filter(|&it| it != self.node);
            (others.filter(|it| connections.get(it).is_none_or(is_gone))).collect()
        };
        let mut without_followers = Vec::new();
        if disconnected.len() < 2 {
            return without_followers;
        }
        for driver in self.all() {
            if self.is_current(&driver) && driver.lacks_followers(&disconnected, session_timeout) {
                without_followers.push(driver.partition().id());
            }
            runtime::yield_if_due().await;
        }
        without_followers
    }

    /// Tells the leaders which nodes report a hung disk.
    pub(super) async fn set_hung_disks(&self, nodes: &[NodeId]) {
        for driver in self.all() {
            if self.is_current(&driver) {
                driver.set_hung_disks(nodes);
            }
            runtime::yield_if_due().await;
        }
    }

    /// Records that the controller has processed the resignation of partitions in `revision`.
    pub(super) fn handed_over(&self, partitions: &[TopicPartition], revision: u64) {
        self.handover_revision.update(|known| known.max(revision));
        let drivers = self.drivers.borrow();
        for driver in partitions.iter().filter_map(|id| drivers.get(id)) {
            driver.handed_over(revision);
        }
    }

    /// Returns whether the shard has yet to apply the metadata of a handover.
    pub(super) fn awaits_handover(&self) -> bool {
        self.image.borrow().revision() < self.handover_revision.get()
    }

    fn count_connections(&self, node: NodeId, change: fn(usize) -> usize) {
        let mut connections = self.connections.borrow_mut();
        let count = connections.get(&node).map_or(0, |it| it.0);
        connections.insert(node, (change(count), runtime::now()));
    }

    fn is_current(&self, driver: &Rc<ReplicaDriver>) -> bool {
        let drivers = self.drivers.borrow();
        let current = drivers.get(&driver.partition().id());
        current.is_some_and(|it| Rc::ptr_eq(it, driver))
    }

    fn in_store(&self, store: &ShardStore) -> impl Iterator<Item = Rc<ReplicaDriver>> {
        let all = self.all().into_iter();
        all.filter(|it| store.log(it.partition().log().id().incarnation).is_some())
    }

    /// Returns what the other replicas reveal about the disk of a store.
    pub(super) fn peers(&self, store: &ShardStore) -> Peers {
        let now = runtime::now();
        let each = self.in_store(store).map(|it| it.peers(now));
        each.fold(Peers::default(), |all, one| Peers {
            follower_latency: all.follower_latency.max(one.follower_latency),
            is_lagging: all.is_lagging || one.is_lagging,
        })
    }

    /// Returns the partitions of a store that the metadata assigns to this node as the leader. A
    /// replica that waits for its disk may not have taken that role yet.
    pub(super) fn elected(&self, store: &ShardStore) -> Vec<TopicPartition> {
        let elected = self.in_store(store).filter(|it| it.is_elected());
        elected.map(|it| it.partition().id()).collect()
    }

    /// Resigns all roles at shutdown, so that requests waiting for followers fail.
    pub(crate) fn resign(&self) {
        for driver in self.all() {
            driver.resign();
        }
    }

    /// Returns the memory used by records in transit between replicas.
    pub(crate) fn memory(&self) -> ByteCount {
        self.buffers.size()
    }

    /// Applies changed broker metadata to the replicas that `is_outdated` selects.
    pub(crate) fn brokers_changed(&self, is_outdated: impl Fn(TopicPartition) -> bool) {
        let outdated: Vec<Rc<ReplicaDriver>> = {
            let drivers = self.drivers.borrow();
            let outdated = drivers.iter().filter(|(id, _)| is_outdated(**id));
            outdated.map(|(_, driver)| Rc::clone(driver)).collect()
        };
        for driver in outdated {
            driver.follow();
        }
    }

    /// Waits for ISR proposals from this shard's leaders, and takes them.
    pub(crate) async fn proposals(&self) -> Vec<calls::Proposal> {
        loop {
            let changed = self.has_proposals.changed();
            let proposals = std::mem::take(&mut *self.proposals.borrow_mut());
            if !proposals.is_empty() {
                return proposals;
            }
            changed.await;
        }
    }

    /// Waits until some partitions have no leader, and returns their local log ends. These must be
    /// reported repeatedly, because a new controller has not seen earlier reports.
    pub(crate) async fn log_ends(&self) -> Vec<calls::LogEnd> {
        loop {
            let changed = self.has_leaderless.changed();
            if self.leaderless.borrow().is_empty() {
                changed.await;
                // Usually a new leader is elected within this delay.
                runtime::sleep(LOG_ENDS_DELAY).await;
            } else {
                runtime::sleep(LOG_ENDS_INTERVAL).await;
            }
            let (leaderless, drivers) = (self.leaderless.borrow(), self.drivers.borrow());
            let drivers = leaderless.iter().filter_map(|id| drivers.get(id));
            let ends: Vec<_> = drivers.filter_map(ReplicaDriver::log_end).collect();
            if !ends.is_empty() {
                return ends;
            }
        }
    }

    /// Wakes the drivers at their deadlines.
    async fn run_timers(&self) {
        loop {
            let set = self.timer_set.changed();
            let first = self.timers.borrow().first().copied();
            let Some((at, _)) = first else {
                set.await;
                continue;
            };
            if at > runtime::now() {
                race(set, runtime::sleep_until(at)).await;
            }
            let now = runtime::now();
            loop {
                let due = {
                    let mut timers = self.timers.borrow_mut();
                    let is_due = timers.first().is_some_and(|&(at, _)| at <= now);
                    is_due.then(|| timers.pop_first()).flatten()
                };
                let Some((_, id)) = due else {
                    break;
                };
                if let Some(driver) = self.driver(id) {
                    driver.on_timer();
                }
                runtime::yield_if_due().await;
            }
        }
    }

    pub(super) fn driver(&self, id: TopicPartition) -> Option<Rc<ReplicaDriver>> {
        self.drivers.borrow().get(&id).map(Rc::clone)
    }

    /// Returns the fetcher for a leader, once replication has started.
    pub(super) fn fetcher(&self, leader: NodeId) -> Option<Rc<ReplicaFetcher>> {
        let dialer = self.dialer.get()?;
        let mut fetchers = self.fetchers.borrow_mut();
        let fetcher = fetchers.entry(leader).or_insert_with(|| {
            // Small followers use different shards of a large leader, and equal nodes pair up.
            let first = u16::from(self.node.0.to_le_bytes()[0]).wrapping_mul(self.shards);
            let target = ShardId(first.wrapping_add(self.shard.0));
            let followers: Weak<Self> = Weak::clone(&self.this);
            let buffers = Rc::clone(&self.buffers);
            ReplicaFetcher::new(leader, target, Rc::clone(dialer), buffers, followers)
        });
        Some(Rc::clone(fetcher))
    }

    pub(super) fn detour(&self, request: FetchRequest, detour: Detour) {
        // A follower repeats a fetch that gets no response.
        let _lost = self.detours.try_push((request, detour));
    }

    /// Repeats a fetch whose records were dropped, once there is memory for them.
    pub(super) fn fetch_again(&self, driver: &Rc<ReplicaDriver>, fetch: Fetch) {
        let buffers = Rc::clone(&self.buffers);
        let driver = Rc::downgrade(driver);
        self.tasks.spawn(Queue::Latency, async move {
            buffers.wait_to_receive().await;
            if let Some(driver) = driver.upgrade() {
                driver.on_failure(&fetch);
            }
        });
    }

    pub(super) fn on_connect(&self, follower: NodeId) {
        self.count_connections(follower, |count| count + 1);
    }

    pub(super) fn on_disconnect(&self, follower: NodeId, mailbox: &Rc<Mailbox>) {
        self.count_connections(follower, |count| count - 1);
        for driver in self.drivers.borrow().values() {
            driver.on_disconnect(mailbox);
        }
    }

    /// Returns `None` if a follower is not throttled.
    pub(super) fn rates(&self, follower: NodeId, id: TopicPartition) -> Option<Rates> {
        (self.throttle).rates(&self.image.borrow(), (self.node, follower), id)
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.get()
    }

    pub(crate) fn isr_counts(&self) -> IsrCounts {
        self.isr_counts.borrow().clone()
    }
}

impl ReplicaHost for Replicas {
    fn send_fetch(&self, leader: NodeId, request: FetchRequest) {
        let Some(fetcher) = self.fetcher(leader) else {
            return;
        };
        let carrier = fetcher
            .legacy_owner(request.id)
            .map(|it| ShardId(it.0 % self.shards));
        match carrier.filter(|&it| it != self.shard) {
            Some(carrier) => self.detour(request, Detour::Fetch { carrier, leader }),
            None => fetcher.enqueue(request),
        }
    }

    fn downloads(&self) -> Option<Rc<Downloads>> {
        let dialer = self.dialer.get()?;
        let create = || Rc::new(Downloads::new(Rc::clone(dialer)));
        Some(Rc::clone(self.downloads.get_or_init(create)))
    }

    fn watch_refetch(&self, note: RefetchNote) {
        if let Some(shard) = self.owner.upgrade() {
            watch_note(&shard, note);
        }
    }

    fn propose(&self, id: TopicPartition, proposal: &Proposal) {
        let member = |broker: &Broker| calls::Member {
            node_id: broker.node.0,
            broker_epoch: broker.epoch.0,
        };
        self.proposals.borrow_mut().push(calls::Proposal {
            topic_id: id.topic,
            partition: id.partition.get(),
            leader_epoch: proposal.leader_epoch.get(),
            partition_epoch: proposal.partition_epoch.0,
            in_sync: proposal.isr.iter().map(member).collect(),
        });
        self.has_proposals.set(());
    }

    fn wake_at(&self, id: TopicPartition, at: Monotonic) {
        let is_first = {
            let mut timers = self.timers.borrow_mut();
            let is_first = timers.first().is_none_or(|&(first, _)| at < first);
            timers.insert((at, id));
            is_first
        };
        if is_first {
            self.timer_set.set(());
        }
    }

    fn set_leaderless(&self, id: TopicPartition, is_leaderless: bool) {
        let mut leaderless = self.leaderless.borrow_mut();
        if !is_leaderless {
            leaderless.remove(&id);
        } else if leaderless.insert(id) {
            self.has_leaderless.set(());
        }
    }

    fn set_watched(&self, id: TopicPartition, is_watched: bool) {
        if is_watched {
            self.watched.borrow_mut().insert(id);
        } else {
            self.watched.borrow_mut().remove(&id);
        }
    }

    fn latency_of(&self, node: NodeId) -> PeerLatency {
        let latencies = self.latencies.borrow();
        latencies.get(&node).copied().unwrap_or_default()
    }

    fn circumstances_of(&self, node: NodeId) -> Circumstances {
        self.owner.upgrade().map_or_default(|shard| Circumstances {
            is_busy: shard.health().is_busy(node),
            has_full_disk: shard.health().full_nodes().contains(&node),
            stall: self.stalls.borrow().latest(runtime::now()),
        })
    }

    fn add_sample(&self, node: NodeId, sample: Sample) {
        self.work.borrow_mut().entry(node).or_default().add(sample);
    }

    fn role_changed(&self, partition: &Rc<Partition>) {
        self.leader_changes.update(|count| count + 1);
        (self.on_role_change)(partition);
    }
}

impl Followers for Replicas {
    fn broker_epoch(&self) -> i64 {
        let image = self.image.borrow();
        image.broker(self.node).map_or(-1, |broker| broker.epoch.0)
    }

    fn on_response(&self, request: &FetchRequest, response: &FetchResponse, records: Records) {
        if let Some(driver) = self.sender_of(request) {
            driver.on_response(&request.fetch, response, records);
        } else {
            self.detour(*request, Detour::Response(*response, records.bytes));
        }
    }

    fn on_append_times(&self, request: &FetchRequest, times: &[u8]) {
        if let Some(driver) = self.sender_of(request) {
            let (log, epoch) = (driver.partition().log(), request.fetch.leader_epoch);
            // A late response must not replace the times of a later leader's records.
            if log.latest_epoch() <= epoch {
                log.adopt_append_times(times, epoch);
            }
        }
    }

    fn on_high_watermark(&self, request: &FetchRequest, high_watermark: Offset) {
        if let Some(driver) = self.sender_of(request) {
            driver.on_high_watermark(&request.fetch, high_watermark);
        } else {
            self.detour(*request, Detour::HighWatermark(high_watermark));
        }
    }

    fn on_failure(&self, request: &FetchRequest) {
        if let Some(driver) = self.sender_of(request) {
            driver.on_failure(&request.fetch);
        } else {
            self.detour(*request, Detour::Failure);
        }
    }
}
