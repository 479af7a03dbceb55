//! A cluster with a tiered topic and a reliable store, which a test leads through one history.

use std::rc::Rc;
use std::time::Duration;

use broker::partition::Partition;
use client::admin::{self, ConfigChange, ConfigResource, Election, NewTopic};
use client::consumer::aborted_filter;
use config::NodeConfig;
use controller::{Image, image};
use record::{BatchBuilder, Compression, NewRecord, Producer};
use runtime::sim::{Crash, DiskPlan, Simulation};
use tier::{TIERS, Tier};
use types::{
    ByteCount, NodeId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicPartition,
};
use wire::Call;
use wire::messages::{delete_records, end_txn, fetch, init_producer_id, produce};

use super::ledger::decode;
use super::operator::TIMEOUT;
use super::state::TOPIC;
use crate::harness::broker::created_partition;
use crate::harness::bucket::{Bucket, Conditions, Outage};
use crate::harness::caller::{Caller, Client, NAMES_VERSION_MAX, Route};
use crate::harness::cluster::Cluster;
use crate::harness::context::ClientContext;
use crate::harness::driver::Driver;
use crate::rng::Rng;

/// Three records with this value fit in an object, and a fourth makes its upload due.
pub(super) const VALUE: &[u8] = &[0; 20_000];

const TRANSACTIONAL_ID: &str = "application";

#[derive(Clone)]
struct Context(Rc<ClientContext>);

impl Client for Context {
    fn context(&self) -> &ClientContext {
        &self.0
    }
}

/// Its methods concern partition 0, and panic if the cluster makes no progress.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) bucket: Rc<Bucket>,
    /// The producer of the open transaction.
    pub(super) transaction: Option<Producer>,
    /// The same producer, with the epoch that the end of its last transaction has given it.
    pub(super) next_transaction: Option<Producer>,
    /// The age of the timestamps that records get.
    pub(super) age_ms: i64,
    rng: Rng,
}

impl Driver for Fixture {
    const PATIENCE: Duration = Duration::from_mins(1);
    const POLL_INTERVAL: Duration = Duration::from_millis(50);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        let partitions = self
            .cluster
            .shards()
            .into_iter()
            .flat_map(|it| it.partitions());
        let states = partitions.map(|it| (it.role(), it.log().positions(), self.fault_of(&it)));
        format!("{:?}", states.collect::<Vec<_>>())
    }
}

impl Fixture {
    /// Starts one node with two shards, or three nodes that keep two replicas.
    pub(super) fn start(nodes: i32) -> Self {
        let mut rng = Rng::new(1);
        let mut cluster = Cluster::with_seed(1, nodes, &rng);
        cluster.has_many_shards = false;
        cluster.shard_counts = if nodes == 1 { &[2] } else { &[1] };
        let fixture = Self {
            cluster,
            bucket: Rc::new(Bucket::new(Conditions::default(), rng.fork())),
            transaction: None,
            next_transaction: None,
            age_ms: 0,
            rng,
        };
        for node in fixture.cluster.ids() {
            fixture.configure_node(node, None);
            fixture.cluster.set_store(node, &fixture.bucket);
        }
        fixture.heal();
        fixture
    }

    pub(super) fn configure_node(&self, node: NodeId, compaction_interval: Option<Duration>) {
        let own = self.cluster.membership_with_two_replicas(node);
        let mut settings = vec![
            "data.dir=/data",
            "remote.log.storage.system.enable=true",
            "remote.storage.url=file:///objects",
            "remote.log.manager.task.interval.ms=1000",
            "transaction.state.log.num.partitions=1",
        ];
        settings.extend(own.iter().map(String::as_str));
        let mut config = NodeConfig::parse("", &settings).unwrap();
        // These bypass the file, because the cluster would agree on one `log.cleaner.enable`.
        config.compaction_enabled = compaction_interval.is_some();
        config.compaction_interval = compaction_interval.unwrap_or(config.compaction_interval);
        config.journal_size_max = ByteCount::mib(1);
        config.tail_memory_max = ByteCount::kib(256);
        config.disk_reserve = ByteCount::kib(256);
        config.remote.object_size_max = ByteCount::kib(64);
        config.remote.block_size_max = ByteCount::kib(32);
        self.cluster.node(node).configure(config);
    }

    #[track_caller]
    pub(super) fn eventually(&self, condition: impl FnMut(&Self) -> bool) {
        self.expect("a condition does not hold", condition).unwrap();
    }

    pub(super) fn pass(&self, seconds: u64) {
        self.simulation().run_for(Duration::from_secs(seconds));
    }

    #[track_caller]
    pub(super) fn heal(&self) {
        self.cluster.start_all();
        self.eventually(|it| it.cluster.is_healthy());
    }

    pub(super) fn kill(&self, node: NodeId) {
        self.cluster.crash(node, Crash::Process);
    }

    pub(super) fn fail_store(&self) {
        self.bucket.outage.set(Some(Outage {
            node: None,
            hangs: false,
        }));
    }

    /// Leaves a node's disk little more space than it uses.
    pub(super) fn shrink_disk(&self, node: NodeId) {
        self.leave_free(node, ByteCount::kib(512));
    }

    pub(super) fn leave_free(&self, node: NodeId, free: ByteCount) {
        let host = self.cluster.host(node);
        let used: u64 = host.files().iter().map(|it| it.1).sum();
        host.set_disk(DiskPlan {
            capacity: ByteCount(used + free.0),
            ..DiskPlan::default()
        });
    }

    pub(super) fn image(&self) -> Image {
        let shards = self.cluster.shards();
        let newest = shards.iter().max_by_key(|it| it.image().revision());
        newest.unwrap().image().clone()
    }

    fn id(&self) -> TopicPartition {
        TopicPartition {
            topic: self.image().topic_named(TOPIC).unwrap().id,
            partition: PartitionIndex::ZERO,
        }
    }

    pub(super) fn state(&self) -> image::Partition {
        self.image().partition(self.id()).unwrap().clone()
    }

    pub(super) fn tier(&self) -> Tier {
        self.image().tier(self.id()).unwrap()
    }

    /// Returns the preferred leader and its follower.
    pub(super) fn pair(&self) -> [NodeId; 2] {
        [0, 1].map(|it| self.state().replicas[it].node)
    }

    pub(super) fn replica(&self, node: NodeId) -> Rc<Partition> {
        let shards = self.cluster.node(node).shards().unwrap();
        shards
            .iter()
            .find_map(|it| created_partition(it, self.id()))
            .unwrap()
    }

    pub(super) fn local_start(&self, node: NodeId) -> i64 {
        self.replica(node).log().positions().start.get()
    }

    pub(super) fn reports(&self, node: NodeId, text: &str) -> bool {
        self.fault(node).is_some_and(|it| it.contains(text))
    }

    pub(super) fn fault(&self, node: NodeId) -> Option<String> {
        self.fault_of(&self.replica(node))
    }

    /// Some faults depend on the clock, which only a task can read.
    fn fault_of(&self, replica: &Partition) -> Option<String> {
        self.simulation().block_on(async { replica.fault() })
    }

    /// Returns what a node tells `cluster health` about itself.
    pub(super) fn node_faults(&mut self, node: NodeId) -> String {
        let key = "riverrun.node.faults";
        let request = admin::describe_configs(&[ConfigResource::Broker(node)], Some(&[key]));
        let response = self.retry(|it| it.call(Some(Route::Node(node)), &request));
        response.results[0].configs[0].value.clone().unwrap()
    }

    pub(super) fn objects(&self) -> Vec<String> {
        self.bucket.names(&self.bucket.name(TIERS).unwrap())
    }

    fn call<C: Call>(&mut self, route: Option<Route>, request: &C) -> Option<C::Response> {
        let context = Context(Rc::clone(&self.cluster.context));
        let mut caller = Caller::new(&context, self.rng.fork());
        let route = route.unwrap_or_else(|| Route::Node(caller.any_node()));
        let call = caller.call_route(route, (request, NAMES_VERSION_MAX), |_| true);
        self.finish("a request", call).unwrap()
    }

    #[track_caller]
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Option<T>) -> T {
        let deadline = self.simulation().now().after(Self::PATIENCE);
        loop {
            if let Some(output) = attempt(self) {
                return output;
            }
            assert!(self.simulation().now() < deadline, "{}", self.diagnose());
            self.simulation().run_for(Self::POLL_INTERVAL);
        }
    }

    #[track_caller]
    fn insist<C: Call>(&mut self, request: &C, is_done: impl Fn(&Self) -> bool) {
        self.retry(|it| {
            it.call(None, request);
            is_done(it).then_some(())
        });
    }

    pub(super) fn create(&mut self, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(partitions),
            replication: None,
            configs: configs.collect(),
        };
        let request = admin::create_topics(&[topic], TIMEOUT);
        self.insist(&request, |it| it.image().topic_named(TOPIC).is_some());
        self.heal();
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        let change = ConfigChange {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let request = admin::alter_configs(&ConfigResource::Topic(TOPIC.to_owned()), &[change]);
        self.insist(&request, |it| {
            let image = it.image();
            let configs = &image.topic_named(TOPIC).unwrap().configs;
            configs.get(name).is_some_and(|it| it == value)
        });
    }

    /// Kills the leader, and elects a replica whatever records it lacks.
    pub(super) fn replace(&mut self, old: NodeId, new: NodeId) {
        self.kill(old);
        self.cluster.start(new);
        let request =
            admin::elect_leaders(Election::Unclean, Some(&[(TOPIC.to_owned(), 0)]), TIMEOUT);
        self.insist(&request, |it| it.state().leader == Some(new));
    }

    /// Moves the partition off a node, and onto the other two.
    pub(super) fn move_off(&mut self, node: NodeId) {
        let mut others = self.cluster.ids();
        others.retain(|&it| it != node);
        let targets = admin::Targets::from([((TOPIC.to_owned(), 0), Some(others))]);
        let request = admin::reassign(&targets, TIMEOUT);
        self.insist(&request, |it| it.state().replica(node).is_none());
    }

    pub(super) fn trim(&mut self, offset: i64) {
        let topics = vec![delete_records::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset,
            }],
        }];
        let request = delete_records::Request {
            topics,
            timeout_ms: 1_000,
        };
        self.insist(&request, |it| it.tier().start_or_zero().get() == offset);
    }

    /// Sends one record once, and returns its offset if it is acknowledged.
    pub(super) fn send(&mut self, index: i32, key: u8, value: Option<&[u8]>) -> Option<i64> {
        let mut batch = BatchBuilder::new(Compression::None);
        if let Some(producer) = self.transaction {
            batch = batch.with_producer(producer).transactional();
        }
        let now = self.simulation().block_on(async { runtime::wall_clock() });
        let record = NewRecord {
            timestamp: types::TimestampMs(now.0 - self.age_ms),
            key: Some(&[key]),
            value,
            headers: &[],
        };
        batch.push(&record).unwrap();
        let records = Some(batch.build().unwrap());
        let request = produce::Request {
            transactional_id: self.transaction.map(|_| TRANSACTIONAL_ID.to_owned()),
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![produce::TopicData {
                name: TOPIC.to_owned(),
                partition_data: vec![produce::PartitionData { index, records }],
                ..Default::default()
            }],
        };
        let leader = Route::Node(self.state().leader?);
        let mut response = self.call(Some(leader), &request)?;
        let result = response.responses.pop()?.partition_responses.pop();
        let result = result.filter(|it| it.error_code == 0)?;
        if let Some(producer) = &mut self.transaction {
            producer.base_sequence = producer.base_sequence.after(1);
        }
        Some(result.base_offset)
    }

    /// Writes records whose keys count from 0, and returns the offset of the last.
    #[track_caller]
    pub(super) fn write(&mut self, count: u8) -> i64 {
        let mut last = -1;
        for key in 0..count {
            last = self.retry(|it| it.send(0, key, Some(VALUE)));
        }
        last
    }

    pub(super) fn begin_transaction(&mut self) {
        let request = init_producer_id::Request {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self.retry(|it| {
            it.call(Some(coordinator()), &request)
                .filter(|it| it.error_code == 0)
        });
        self.transaction = Some(Producer {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
            base_sequence: Sequence::ZERO,
        });
    }

    pub(super) fn end_transaction(&mut self, committed: bool) {
        let producer = self.transaction.take().unwrap();
        let request = end_txn::Request {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
        };
        let response = self.retry(|it| {
            it.call(Some(coordinator()), &request)
                .filter(|it| it.error_code == 0)
        });
        self.next_transaction = Some(Producer {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
            base_sequence: Sequence::ZERO,
        });
    }

    /// Returns whether a node gives the record at `offset` to a consumer with `read_committed`.
    #[track_caller]
    pub(super) fn shows(&mut self, node: NodeId, offset: i64) -> bool {
        let request = fetch::Request {
            isolation_level: 1,
            topics: vec![fetch::Topic {
                topic: TOPIC.to_owned(),
                partitions: vec![fetch::Partition {
                    fetch_offset: offset,
                    partition_max_bytes: 1,
                    ..fetch::Partition::default()
                }],
                ..fetch::Topic::default()
            }],
            ..fetch::Request::default()
        };
        self.retry(|it| {
            let mut response = it.call(Some(Route::Node(node)), &request)?;
            let partition = response.responses.pop()?.partitions.pop()?;
            let filter = aborted_filter(partition.aborted_transactions);
            let found = *decode(&partition.records?, Some(filter)).unwrap().first()?;
            Some(found.offset == offset && found.is_visible?)
        })
    }
}

fn coordinator() -> Route {
    Route::Transactions(TRANSACTIONAL_ID.to_owned())
}
