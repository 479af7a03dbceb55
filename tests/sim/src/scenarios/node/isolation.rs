//! Checks that a node's clients make progress while others misbehave or a data directory hangs.
//!
//! The node has a small pool for requests and responses, and each seed picks some of these faults:
//! slow readers, slow senders, and producers that keep writing to a hung directory. Meanwhile, a
//! probe's requests must succeed within [`PROBE_TIME_MAX`], and the stalled producers must get
//! their responses. A commit must reach the healthy partitions, and a producer that a hung
//! partition has forgotten must be able to continue once the directory resumes.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::sim::{NetworkPlan, Simulation};
use runtime::{Queue, TaskGroup};
use types::{ByteCount, NodeId, TopicId};
use wire::messages::{describe_log_dirs, fetch, metadata, produce};

use super::hung_directory::Writer;
use super::script;
use crate::harness::clients::admin::Admin;
use crate::harness::cluster::Cluster;
use crate::harness::context::{ClientContext, error_name};
use crate::harness::fault::Fault;
use crate::harness::injection::Injection;
use crate::harness::link::{Link, LinkError, pause};
use crate::harness::settings::{Directories, FIRST_DIRECTORY, SECOND_DIRECTORY, draw_config};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

/// The only node.
pub(super) const NODE: NodeId = NodeId(1);

const TOPIC: &str = "shared";
const PARTITIONS: i32 = 8;

/// Each shard's pool. Eight frames or responses of [`RECORDS_SIZE`] exhaust their account.
const POOL_SIZE: ByteCount = ByteCount::mib(1);
const RECORDS_SIZE: usize = 60_000;

/// The number of slow readers and of slow senders, per shard.
const SLOW_CLIENTS: u16 = 16;

/// Slow clients move one window of the network in this time.
const SLOW_STEP: Duration = Duration::from_millis(800);
const WINDOW: usize = 4096;

/// The time in which the slow clients take their memory.
const WARM_UP: Duration = Duration::from_secs(2);

const PROBE_TIME_MAX: Duration = Duration::from_secs(1);
const PROBES: u32 = 6;

/// The requests that a stalled producer sends without waiting. Together they exceed the pool.
const STALLED_REQUESTS: u32 = 20;

/// The topic, with its partitions by data directory.
struct Target {
    context: Rc<ClientContext>,
    id: TopicId,
    healthy: Vec<i32>,
    hung: Vec<i32>,
}

/// Creates a node that stands alone.
pub(super) fn single_node(simulation: &Rc<Simulation>, rng: &Rng) -> Cluster {
    Cluster::new(simulation, 1, rng, |all| {
        Rc::new(ClientContext::new(all[0]))
    })
}

/// Executes an isolation run. Markers have memory of their own, so they wait for a hung directory
/// only if the node `restarts` before the faults, and must first read the state of each log.
pub(super) fn run(seed: u64, restarts: bool, verbosity: Verbosity) -> Outcome {
    let simulation = Rc::new(Simulation::new(seed));
    let mut rng = Rng::new(seed).fork();
    simulation.set_network(NetworkPlan {
        window: ByteCount::from(WINDOW),
        ..NetworkPlan::default()
    });
    let mut config = draw_config(Directories::Two, &[], &mut rng);
    config.request_memory_max = POOL_SIZE;
    // A fetch falls back on memory if it cannot keep its file open.
    config.segment_files_max = 1024;
    let cluster = single_node(&simulation, &rng);
    let broker = cluster.node(NODE);
    let shards = cluster.widen(script::shards(&mut rng));
    broker.configure(config);
    broker.start(shards);
    let checked = broker.wait_ready().and_then(|()| {
        let prepared = simulation.block_on(Box::pin(prepare(&cluster.context, &mut rng)));
        if restarts {
            broker.request_stop();
            broker.wait_stopped()?;
            broker.start(shards);
            broker.wait_ready()?;
        }
        if let Some((target, transaction)) = prepared {
            simulation.block_on(Box::pin(disturb(
                &cluster,
                shards,
                target,
                transaction,
                rng,
            )));
        }
        broker.host.resume_directory(Path::new(SECOND_DIRECTORY));
        broker.request_stop();
        broker.wait_stopped()
    });
    cluster.outcome(checked.map_err(Into::into), verbosity)
}

/// Creates the topic, and opens a transaction in all its partitions if that is possible.
async fn prepare(
    context: &Rc<ClientContext>,
    rng: &mut Rng,
) -> Option<(Rc<Target>, Option<Writer>)> {
    let target = Target::create(context, rng.fork()).await?;
    // The writers draw from a copy, so that the seeds in `seeds.txt` keep their other choices.
    let writer = Writer::forgotten(context, TOPIC, rng.clone());
    Some((Rc::new(target), Box::pin(writer.begin(PARTITIONS)).await))
}

/// Starts the faults, and probes the node while they last.
async fn disturb(
    cluster: &Cluster,
    shards: u16,
    target: Rc<Target>,
    transaction: Option<Writer>,
    mut rng: Rng,
) {
    let context = &cluster.context;
    let idempotent = Writer::forgotten(context, TOPIC, rng.clone());
    let (slow, stalled) = (TaskGroup::new(), TaskGroup::new());
    let [has_readers, has_senders, hangs] = [50, 40, 60].map(|percent| rng.percent(percent));
    for _ in 0..SLOW_CLIENTS * shards {
        if has_readers {
            slow.spawn(Queue::Latency, Rc::clone(&target).read_slowly(rng.fork()));
        }
        if has_senders {
            slow.spawn(Queue::Latency, Rc::clone(&target).send_slowly(rng.fork()));
        }
    }
    runtime::sleep(WARM_UP).await;
    let hang = hangs.then(|| {
        cluster.inject(Injection {
            directory: SECOND_DIRECTORY,
            ..cluster.draw(NODE, Fault::HungDisk)
        })
    });
    if hangs {
        for _ in 0..rng.between(1, 3) {
            stalled.spawn(Queue::Latency, Rc::clone(&target).stall(rng.fork()));
        }
    }
    for _ in 0..PROBES {
        pause(&mut rng, 100, 600).await;
        let what = match runtime::timeout(PROBE_TIME_MAX, Box::pin(target.probe())).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no progress in {PROBE_TIME_MAX:?}"),
        };
        return context.unexpected(format!(
            "a healthy client is affected (slow readers: {has_readers}, slow senders: \
             {has_senders}, a hung directory: {hangs}): {what}"
        ));
    }
    if let Some(transaction) = transaction {
        Box::pin(transaction.commit(&target.healthy)).await;
    }
    stalled.join_all().await;
    let resume = || hang.into_iter().for_each(|it| cluster.heal(it));
    Box::pin(idempotent.write_across(target.hung[0], resume)).await;
}

impl Target {
    /// Creates the topic, with one large batch in each partition.
    async fn create(context: &Rc<ClientContext>, rng: Rng) -> Option<Self> {
        let mut admin = Admin::new(context, rng);
        let mut target = Self {
            context: Rc::clone(context),
            id: admin.create_topic(TOPIC, PARTITIONS, &[]).await?,
            healthy: Vec::new(),
            hung: Vec::new(),
        };
        for partition in 0..PARTITIONS {
            let response = admin.call(&target.write(&[partition], 5_000)).await;
            target.expect_success(&response, &[partition]);
        }
        let request = describe_log_dirs::Request { topics: None };
        for directory in admin.call(&request).await.results {
            let partitions = directory.topics.iter().flat_map(|it| &it.partitions);
            let partitions = partitions.map(|it| it.partition_index);
            if directory.log_dir == FIRST_DIRECTORY {
                target.healthy.extend(partitions);
            } else {
                target.hung.extend(partitions);
            }
        }
        Some(target)
    }

    /// Connects, requests metadata, writes to every healthy partition and reads a large batch.
    async fn probe(&self) -> Result<(), LinkError> {
        let context = &*self.context;
        let mut link = Link::dial(context, i16::MAX).await?;
        link.call(context, &metadata::Request::default()).await?;
        let written = link
            .call(context, &self.write(&self.healthy, 5_000))
            .await?;
        self.expect_success(&written, &self.healthy);
        // A new batch is still in memory, where slow readers can be in its way.
        let first = &self.healthy[..1];
        let written = link.call(context, &self.write(first, 5_000)).await?;
        self.expect_success(&written, first);
        let offset = written.responses[0].partition_responses[0].base_offset;
        let read = link.call(context, &self.read(offset)).await?;
        let partitions = read.responses.iter().flat_map(|it| &it.partitions);
        let size: usize = partitions.flat_map(|it| &it.records).map(Bytes::len).sum();
        if size < RECORDS_SIZE {
            context.unexpected(format!("a healthy client read only {size} bytes"));
        }
        Ok(())
    }

    async fn read_slowly(self: Rc<Self>, mut rng: Rng) {
        let mut link = Link::dial_until_connected(&self.context, &mut rng, i16::MAX).await;
        if link.send(&self.context, &self.read(0)).await.is_ok() {
            link.discard_slowly(SLOW_STEP).await;
        }
    }

    async fn send_slowly(self: Rc<Self>, mut rng: Rng) {
        let mut link = Link::dial_until_connected(&self.context, &mut rng, i16::MAX).await;
        let request = self.write(&self.healthy, 5_000);
        // The node may close a connection that is in the way.
        let _closed = link.send_slowly(&request, WINDOW, SLOW_STEP).await;
    }

    /// Writes to the hung directory. Every request must get a response, in which the healthy
    /// partitions succeed.
    async fn stall(self: Rc<Self>, mut rng: Rng) {
        let context = &*self.context;
        let mut link = Link::dial_until_connected(context, &mut rng, i16::MAX).await;
        let healthy = &self.healthy[..rng.index(2)];
        let request = self.write(&[&self.hung, healthy].concat(), rng.pick(&[3_000, 60_000]));
        let exchange = async {
            for _ in 0..STALLED_REQUESTS {
                link.send(context, &request).await?;
            }
            for _ in 0..STALLED_REQUESTS {
                let response = link.receive::<produce::Request>(context).await?;
                self.expect_success(&response, healthy);
            }
            Ok::<(), LinkError>(())
        };
        if let Err(error) = exchange.await {
            context.unexpected(format!("a write to a hung directory: {error}"));
        }
    }

    fn expect_success(&self, response: &produce::Response, partitions: &[i32]) {
        let results = response
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses);
        for result in results.filter(|it| partitions.contains(&it.index) && it.error_code != 0) {
            let (index, code) = (result.index, error_name(result.error_code));
            let what = format!("a write to the healthy partition {index}: {code}");
            self.context.unexpected(what);
        }
    }

    /// Returns a request with [`RECORDS_SIZE`] bytes, spread over the partitions.
    fn write(&self, partitions: &[i32], timeout_ms: i32) -> produce::Request {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: None,
            value: Some(&vec![7; RECORDS_SIZE / partitions.len().max(1)]),
            headers: &[],
        };
        builder.push(&record).expect("the record is small");
        let batch = builder.build().expect("the batch has a record");
        let data = |&index: &i32| produce::PartitionData {
            index,
            records: Some(batch.clone()),
        };
        produce::Request {
            transactional_id: None,
            acks: -1,
            timeout_ms,
            topic_data: vec![produce::TopicData {
                name: TOPIC.to_owned(),
                topic_id: self.id,
                partition_data: partitions.iter().map(data).collect(),
            }],
        }
    }

    /// Returns a request for one batch of the first healthy partition.
    fn read(&self, fetch_offset: i64) -> fetch::Request {
        fetch::Request {
            min_bytes: 1,
            max_bytes: 1,
            topics: vec![fetch::Topic {
                topic: TOPIC.to_owned(),
                topic_id: self.id,
                partitions: vec![fetch::Partition {
                    partition: self.healthy[0],
                    fetch_offset,
                    partition_max_bytes: 1,
                    ..fetch::Partition::default()
                }],
            }],
            ..fetch::Request::default()
        }
    }
}
