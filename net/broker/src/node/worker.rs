//! A shard together with its client connections and background tasks.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use config::{NodeConfig, Pool};
use runtime::Queue;
use server::{IncomingConnection, Served, Server, ServerOptions};
use storage::{Compactor, Log, Offline, ShardStore, StoreMetrics, run_scrubber};
use types::{ByteCount, ShardId};

use super::dispatch::Handlers;
use super::services::{Services, set_once};
use crate::controller::LocalController;
use crate::http::Pages;
use crate::metrics::{
    LedCounts, MemoryReport, PartitionFault, PartitionReport, PoolReport, ReplicaCounts,
    ShardReport,
};
use crate::partition::Partition;
use crate::repair::repair_logs;
use crate::replication::{announce_offline, watch_contact, watch_disk};
use crate::shard::{FaultyPartition, KnownFaults, Shard, ShardRequest, Stores};
use crate::tiering::{report_tiering, start_claims};

/// The time that a stopping node gives clients to read their last responses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The time that requests wait for followers on a stopping node. They then fail, well before
/// [`DRAIN_TIMEOUT`] expires.
const REPLICATION_WAIT: Duration = Duration::from_secs(1);

/// The time that a stopping node waits for truncations. Only a long backup or a hung disk exceeds it.
const OPERATIONS_WAIT: Duration = Duration::from_secs(5);

/// The interval between checks whether the node is withdrawn.
const WITHDRAWAL_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A shard and the connections it serves.
pub(super) struct Worker {
    pub(super) services: Rc<Services>,
    pub(super) handlers: Rc<Handlers>,
    pub(super) shard: Rc<Shard>,
    pub(super) server: Server<Handlers>,
    /// The number of requests received from other shards.
    pub(super) mesh_requests: Cell<u64>,
    /// Limits the warnings about nodes with other authorization settings.
    pub(super) mismatch_warnings: runtime::LogRateLimiter,
    /// The pages of the admin port, on shard 0 of a node that has one.
    pub(super) pages: OnceCell<Weak<Pages>>,
}

fn server_options(config: &NodeConfig) -> ServerOptions {
    ServerOptions {
        frame_max: config.frame_size_max,
        memory_max: config.request_memory_max,
        idle_timeout: config.connection_idle_max,
        ..ServerOptions::default()
    }
}

impl Worker {
    pub(super) fn new(shard: Rc<Shard>, local: Rc<LocalController>) -> Self {
        let services = Services::new(&shard, local);
        let handlers = Rc::new(Handlers::new(Rc::clone(&shard), Rc::clone(&services)));
        let server = Server::new(Rc::clone(&handlers), server_options(&shard.config));
        set_once(&services.unauthenticated, server.unauthenticated().clone());
        set_once(&services.idle_timeout, Rc::clone(server.idle_timeout()));
        set_once(&services.review_sessions, server.reviewer());
        set_once(&services.clients, Rc::clone(server.clients()));
        set_once(&services.logins.pacer, server.pacer().clone());
        Self {
            services,
            handlers,
            shard,
            server,
            mesh_requests: Cell::new(0),
            mismatch_warnings: runtime::LogRateLimiter::default(),
            pages: OnceCell::new(),
        }
    }

    /// Serves a connection until it ends, on this shard or on the one that it moves to.
    pub(super) async fn serve_connection(&self, incoming: Box<IncomingConnection>) {
        let (fetches, peer) = (&self.services.fetches, incoming.peer_addr());
        let served = self.server.serve(incoming).await;
        fetches.watchlists.close(peer);
        // The server has already logged any error.
        if let Ok(Served::Moves { to, incoming }) = served {
            Box::pin(async move {
                fetches.hand_over(peer, to).await;
                self.hand_over(to, incoming).await;
            })
            .await;
        }
    }

    /// Moves a connection to another shard, and waits until it ends.
    pub(super) async fn hand_over(&self, to: ShardId, incoming: Box<IncomingConnection>) {
        let reply = self
            .shard
            .mesh
            .call(to, ShardRequest::Adopt(incoming))
            .await;
        // A shard that has stopped has closed its connections.
        let _result = reply.await;
    }

    /// Periodically enforces the retention limits in a store. Never returns.
    async fn run_retention(self: Rc<Self>, store: ShardStore) {
        loop {
            keep_time(&self.shard, &self.services);
            let interval = runtime::sleep(self.shard.config.retention_interval);
            runtime::race(interval, until_full(&self.shard, &self.services)).await;
            let mut partitions = self.shard.walk();
            while let Some(partition) = partitions.next().await {
                if log_in(&store, &partition).is_none() {
                    continue;
                }
                self.shard.log_forgotten_producers(&partition);
                if partition.enforces_retention() {
                    self.shard.apply_retention(&partition).await;
                    runtime::yield_if_due().await;
                }
            }
        }
    }

    /// Compacts a store's partitions of compacted topics. Never returns.
    async fn run_compaction(self: Rc<Self>, store: ShardStore) {
        let config = &self.shard.config;
        let compactor = Compactor::new(store, config.compaction_limits(self.shard.mesh.shards()));
        loop {
            // A store that is offline has nothing to compact.
            let compacted = compactor.run_next(runtime::expiry_time()).await;
            if let Ok(Some(log)) = compacted {
                self.shard.log_compaction(log.partition);
            } else {
                runtime::sleep(config.compaction_interval).await;
            }
        }
    }

    /// Starts the tasks that maintain and monitor each store. They announce offline partitions to
    /// all shards, and report faults to shard 0 for logging. No task serves two stores, because
    /// one of them may hang.
    async fn watch_stores(self: Rc<Self>) {
        self.shard.ready().await;
        let stores = self.shard.stores().expect("a ready shard has open stores");
        let known = Rc::new(RefCell::new(KnownFaults::default()));
        for (index, store) in stores.each().enumerate() {
            let tasks = &self.shard.tasks;
            let retaining = Rc::clone(&self).run_retention(store.clone());
            tasks.spawn(Queue::Background, retaining);
            let compacting = Rc::clone(&self).run_compaction(store.clone());
            tasks.spawn(Queue::Background, compacting);
            if let Some(options) = self.shard.config.scrubber_options(self.shard.mesh.shards()) {
                let scrubbing = run_scrubber(store.clone(), options, stores.saved_scrubs(index));
                tasks.spawn(Queue::Background, scrubbing);
            }
            if let Some(budget) = self.shard.config.cache_budget(self.shard.mesh.shards()) {
                let shares = Arc::clone(&stores.cache_shares);
                let sharing = storage::share_cache(store.clone(), index, shares, budget);
                tasks.spawn(Queue::Background, sharing);
            }
            tasks.spawn(Queue::Background, storage::keep_findings(store.clone()));
            let checking = check_access(Rc::clone(&self.shard), store.clone());
            tasks.spawn(Queue::Background, checking);
            let controller = Rc::clone(&self.services.controller);
            let repairing = repair_logs(Rc::clone(&self.shard), controller, store.clone());
            tasks.spawn(Queue::Background, repairing);
            let inspecting = run_inspection(Rc::clone(&self.shard), store.clone());
            tasks.spawn(Queue::Background, inspecting);
            let inspecting = inspect_unreadable(Rc::clone(&self.shard), store.clone());
            tasks.spawn(Queue::Background, inspecting);
            let replicas = Rc::clone(&self.services.replicas);
            let watching = watch_disk(Rc::clone(&self.shard), replicas, store.clone());
            tasks.spawn(Queue::Latency, watching);
            let watching = watch_space(Rc::clone(&self.shard), store.clone());
            tasks.spawn(Queue::Latency, watching);
            let (store, node, known) = (store.clone(), Rc::clone(&self), Rc::clone(&known));
            self.shard.tasks.spawn(Queue::Background, async move {
                loop {
                    let changed = store.faults_changed();
                    let offline = store.offline();
                    if offline.is_none_or(|reason| reason == Offline::Failed) {
                        announce_offline(&node.shard, &node.services.controller).await;
                        node.report_faults(&known).await;
                    }
                    if offline.is_some() {
                        break;
                    }
                    changed.await;
                }
            });
        }
    }

    /// Reports new faults of partitions and data directories to shard 0.
    async fn report_faults(&self, known: &RefCell<KnownFaults>) {
        let shard = &self.shard;
        let faulty = |partition: &Rc<Partition>| {
            let id = partition.id();
            Some(FaultyPartition {
                id,
                fault: partition.log().fault()?,
                topic: shard.topic_name(id.topic),
                directory: partition.log().directory().to_path_buf(),
            })
        };
        let faulty = shard.partitions().iter().filter_map(faulty).collect();
        let offline = shard.stores().map_or_default(Stores::offline);
        let new = known.borrow_mut().update(faulty, offline);
        if !new.is_empty() {
            let pending = shard.run_on(ShardId(0), Queue::Latency, |shard| async move {
                shard.faults.record(new);
            });
            // Shard 0 stops last.
            let _gone = pending.await.await;
        }
    }

    /// Turns clients away while the node is cut off or withdrawn.
    async fn watch_controller_contact(self: Rc<Self>) {
        self.shard.ready().await;
        if !self.shard.is_clustered() {
            return;
        }
        // The requests that can fail have done so by the second check. The others wait for a disk.
        let abort_stuck = async {
            let mut checks = 0_u64;
            loop {
                runtime::sleep(WITHDRAWAL_CHECK_INTERVAL).await;
                let is_withdrawn = self.shard.health().contact().is_withdrawn;
                checks = if is_withdrawn { checks + 1 } else { 0 };
                if checks == 2 {
                    self.server.abort_waiting();
                }
            }
        };
        let replicas = Rc::clone(&self.services.replicas);
        let contact = Box::pin(watch_contact(Rc::clone(&self.shard), replicas));
        runtime::race(contact, abort_stuck).await;
    }

    /// Starts the shard's background tasks.
    pub(super) fn start_background(self: &Rc<Self>) {
        let tasks = &self.shard.tasks;
        tasks.spawn(Queue::Background, Rc::clone(self).watch_stores());
        tasks.spawn(Queue::Latency, Rc::clone(self).watch_controller_contact());
        let (shard, services) = (Rc::clone(&self.shard), &self.services);
        start_claims(&shard, &services.controller, &services.local_controller);
        tasks.spawn(Queue::Background, async move {
            shard.faults.run().await;
        });
    }

    /// Closes the connections, then flushes and closes the logs. Returns the result for each data
    /// directory.
    pub(super) async fn stop(&self) -> Vec<Result<(), storage::Error>> {
        // Otherwise members waiting for a rebalance would hold up the shutdown until its timeout.
        self.services.coordinators.drivers.resign_all();
        self.services.transactions.drivers.resign_all();
        self.shard.stop();
        let replicas = Rc::clone(&self.services.replicas);
        let resigning = runtime::spawn(Queue::Latency, async move {
            runtime::sleep(REPLICATION_WAIT).await;
            replicas.resign();
        });
        self.server.shutdown(DRAIN_TIMEOUT).await;
        drop(resigning);
        self.shard.events.finish();
        let _timed_out = runtime::timeout(OPERATIONS_WAIT, self.services.replicas.finish()).await;
        match self.shard.stores() {
            Some(stores) => stores.close().await,
            None => Vec::new(),
        }
    }

    fn memory(&self, server: &server::Metrics, stores: &[StoreMetrics]) -> MemoryReport {
        let shard = &self.shard;
        let sum = |value: fn(&StoreMetrics) -> u64| ByteCount(stores.iter().map(value).sum());
        let used = |pool| match pool {
            Pool::Requests => server.memory_held,
            Pool::Tail => sum(|it| it.tail_memory_bytes),
            Pool::Indexes => sum(|it| it.index_cache_bytes),
            Pool::Reads => sum(|it| it.read_buffer_bytes),
            Pool::FetchSessions => self.services.fetches.sessions.borrow().size(),
            Pool::Watchlists => self.services.fetches.watchlists.size(),
            Pool::Replication => self.services.replicas.memory(),
            Pool::Producers => Pool::producer_memory(sum(|it| it.producers).0),
            Pool::Transactions => self.services.transactions.memory(),
            Pool::AbortedTransactions => sum(|it| it.aborted_bytes),
            Pool::Compaction => sum(|it| it.compaction.keys_bytes),
            Pool::Shares => self.services.shares.memory(),
            Pool::Remote => shard.remote_memory(),
        };
        MemoryReport {
            budget: shard.config.memory_max,
            pools: Pool::ALL.map(|pool| PoolReport {
                pool,
                used: used(pool),
                size: shard.config.pool_size(pool, shard.mesh.shards()),
            }),
        }
    }

    /// Collects this shard's metrics.
    pub(super) async fn report(&self) -> ShardReport {
        let mut all = self.shard.walk();
        let mut partitions = Vec::with_capacity(self.shard.table.count());
        let mut led = LedCounts::default();
        let mut faults = Vec::new();
        let mut stale_mirrors = Vec::new();
        let mut mirror_lags = Vec::new();
        // A shard that becomes ready meanwhile may have more partitions than these.
        let ready = self.shard.is_ready();
        while let Some(partition) = all.next_in_slices().await {
            let id = partition.id();
            faults.extend(partition.fault().map(|reason| PartitionFault {
                reason,
                topic: self.shard.topic_name(id.topic),
                partition: id.partition,
            }));
            if partition.leads_mirror() {
                mirror_lags.push((id.topic, partition.mirror_lag()));
            }
            if partition.is_stale_mirror() {
                stale_mirrors.push(id.topic);
            }
            // The offsets of offline partitions may be unknown.
            if partition.is_online() {
                let report = self.report_partition(&partition);
                led.add(&report);
                partitions.push(report);
            }
        }
        for (log, reason) in self.shard.health().kept_logs(self.shard.id()).iter() {
            let id = log.partition;
            faults.extend(reason.clone().map(|reason| PartitionFault {
                reason,
                topic: self.shard.topic_name(id.topic),
                partition: id.partition,
            }));
        }
        let tiering = report_tiering(&self.shard).await;
        let (server, stores) = (
            self.server.metrics(),
            self.shard.stores().map_or_else(Vec::new, Stores::metrics),
        );
        ShardReport {
            shard: self.shard.id(),
            ready,
            memory: self.memory(&server, &stores),
            server,
            rejections: self
                .shard
                .rejections
                .report(runtime::now(), &self.shard.image()),
            stores,
            quota_waits: self.services.usage.waits(),
            stalls: runtime::stalls(),
            turns: runtime::turns(),
            expiries: (self.services.certificates.get()).map_or_else(Vec::new, |it| it.expiries()),
            fetch_sessions: self.services.fetches.sessions.borrow().count(),
            shares: self.services.shares.report(),
            tiering,
            partitions,
            led,
            faults,
            stale_mirrors,
            mirror_lags,
            mesh_requests: self.mesh_requests.get(),
            leader_changes: self.services.replicas.leader_changes(),
            isr: self.services.replicas.isr_counts(),
        }
    }

    fn report_partition(&self, partition: &Partition) -> PartitionReport {
        let image = self.shard.image();
        let id = partition.id();
        let min_isr = image
            .topic(id.topic)
            .map(|it| image.min_insync_replicas(it));
        let entry = image.partition(id);
        let replicas = entry.map_or_else(ReplicaCounts::default, |entry| ReplicaCounts {
            count: entry.replicas.len(),
            in_sync: entry.isr().count(),
            in_sync_min: min_isr.map_or(1, |it| entry.min_isr(it)),
            leader: entry.leader,
            preferred: entry.replicas.first().map(|replica| replica.node),
        });
        PartitionReport {
            leads: replicas.leader == Some(self.shard.node()),
            replicas,
            traffic: partition.traffic(),
            topic: self.shard.topic_name(id.topic),
            topic_id: id.topic,
            partition: id.partition,
            start: partition.start_offset(),
            high_watermark: partition.high_watermark(),
            last_stable: partition.log().transactional_last_stable(),
            end: partition.log().positions().end,
        }
    }
}

/// The pause between two inspections of all logs in a store.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// The pause per [`SEGMENTS_PER_PAUSE`] segments of a log, rounded up. It keeps the rate of
/// inspection independent of the number of logs.
const LOG_PAUSE: Duration = Duration::from_millis(20);
const SEGMENTS_PER_PAUSE: usize = 100;

/// The pause after inspecting unreadable logs. Their readers keep retrying and failing.
const FAULT_PAUSE: Duration = Duration::from_millis(100);

/// Inspects the logs of a store in turn, until the store goes offline.
async fn run_inspection(shard: Rc<Shard>, store: ShardStore) {
    while store.offline().is_none() {
        let mut partitions = shard.walk();
        while let Some(partition) = partitions.next().await {
            let Some(log) = log_in(&store, &partition) else {
                continue;
            };
            // An error is recorded as the log's fault.
            let segments = log.inspect_files().await.unwrap_or(1);
            let pauses = u32::try_from(segments.div_ceil(SEGMENTS_PER_PAUSE)).unwrap_or(u32::MAX);
            if pauses > 0 {
                runtime::sleep(LOG_PAUSE * pauses).await;
            }
            runtime::yield_if_due().await;
        }
        runtime::sleep(ROUND_PAUSE).await;
    }
}

/// Inspects a log as soon as it becomes unreadable, until the store goes offline.
async fn inspect_unreadable(shard: Rc<Shard>, store: ShardStore) {
    while store.offline().is_none() {
        let changed = store.faults_changed();
        let mut partitions = shard.walk();
        while let Some(partition) = partitions.next().await {
            if let Some(log) = log_in(&store, &partition).filter(|it| it.is_unreadable()) {
                let _result = log.inspect_files().await;
            }
        }
        runtime::sleep(FAULT_PAUSE).await;
        changed.await;
    }
}

/// Checks that the files of the logs are accessible. A denied access is recorded as a fault.
async fn check_access(shard: Rc<Shard>, store: ShardStore) {
    let mut partitions = shard.walk();
    while let Some(partition) = partitions.next().await {
        if let Some(log) = log_in(&store, &partition) {
            let _result = log.check_access().await;
        }
        runtime::yield_if_due().await;
    }
}

/// Tells the other shards whether a store's disk is full, until the store goes offline.
async fn watch_space(shard: Rc<Shard>, store: ShardStore) {
    let path = store.metrics().directory;
    let Some(directory) = shard.config.data_dirs.iter().position(|it| *it == path) else {
        return;
    };
    let own = (shard.id(), directory);
    // The start may need the reserve for its own files.
    shard.ready().await;
    store.claim_reserve().await;
    while store.offline().is_none() {
        shard.health().set_full(own, store.is_full());
        runtime::race(store.space_changed(), store.faults_changed()).await;
    }
    shard.health().set_full(own, false);
}

/// Pauses briefly and then waits until a disk is full, so that a lowered retention limit
/// frees space promptly.
async fn until_full(shard: &Shard, services: &Services) {
    loop {
        runtime::sleep(ROUND_PAUSE).await;
        keep_time(shard, services);
        // Directories may share a file system, so any full one is a reason.
        if shard.health().has_full_disk() {
            return;
        }
    }
}

/// Does what is due every few seconds. It shares the timers of retention, so that an idle shard
/// wakes no more often.
fn keep_time(shard: &Shard, services: &Services) {
    // A jump of the clock is noticed, and logged, only when the clock is read.
    runtime::time_bounds();
    shard.events.expire();
    services.shares.resume_dead_letters();
}

fn log_in(store: &ShardStore, partition: &Partition) -> Option<Rc<Log>> {
    store.log(partition.log().id().incarnation)
}
