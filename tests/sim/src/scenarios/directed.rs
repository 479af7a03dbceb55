//! Fixed sequences of events on whole nodes, each of which a random run has once found. Unlike a
//! seed, they stay the same when the broker or a scenario changes. Only [`error_codes`] draws its
//! events at random.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker::partition::Partition;
use bytes::Bytes;
use record::{Batch, BatchBuilder, Compression, NewRecord, Producer};
use runtime::sim::{Crash, DiskImage, Simulation};
use storage::{AppendContext, FirstSequence};
use types::{ErrorCode, NodeId, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::Call;
use wire::messages::{
    alter_partition_reassignments as reassign, create_topics, delete_records, elect_leaders, fetch,
    produce, write_txn_markers,
};

use super::operations::SWEEP_TIME;
use crate::checkers::Checked;
use crate::harness::broker::PORT;
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::cluster::Cluster;
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::harness::link::Link;
use crate::harness::settings::{Directories, FIRST_DIRECTORY, draw_config};
use crate::rng::Rng;

mod append_times;
mod clock_jumps;
mod dead_letters;
mod deadlines;
mod defaults;
mod empty_starts;
mod error_codes;
mod first_batches;
mod protections;
mod quotas;
mod rebuilds;
mod streams;
mod truncations;

const TOPIC: &str = "t";

struct Run {
    cluster: Rc<Cluster>,
    rng: Rng,
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        format!("the failures of nodes are {:?}", self.cluster.failures())
    }
}

impl Run {
    fn new(count: i32, voters: &[i32]) -> Checked<Self> {
        Self::with_seed(1, count, voters)
    }

    fn with_seed(seed: u64, count: i32, voters: &[i32]) -> Checked<Self> {
        let rng = Rng::new(seed);
        let mut cluster = Cluster::with_seed(seed, count, &rng);
        cluster.has_many_shards = false;
        cluster.use_latest_version();
        let cluster = Rc::new(cluster);
        let run = Self { cluster, rng };
        for node in 1..=count {
            run.start(node, voters);
        }
        run.heal()?;
        Ok(run)
    }

    /// Starts a node with the current addresses of these voters.
    fn start(&self, node: i32, voters: &[i32]) {
        let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
        let mut settings = self.cluster.membership(NodeId(node), &voters);
        settings.push("min.insync.replicas=1".to_owned());
        let config = draw_config(Directories::One, &settings, &mut self.rng.clone());
        self.cluster.node(NodeId(node)).configure(config);
        self.cluster.start(NodeId(node));
    }

    fn stop(&self, node: i32) -> Checked {
        self.cluster.node(NodeId(node)).request_stop();
        Ok(self.cluster.node(NodeId(node)).wait_stopped()?)
    }

    fn restart_with(&self, node: i32, shards: u16) -> Checked {
        self.stop(node)?;
        self.cluster.node(NodeId(node)).start(shards);
        self.heal()
    }

    fn heal(&self) -> Checked {
        self.expect("the cluster does not heal", |it| it.cluster.is_healthy())
    }

    /// Deletes the files below a directory of a node that is down.
    fn empty(&self, node: i32, directory: &Path) {
        let host = self.cluster.host(NodeId(node));
        let mut disk = host.copy_disk();
        for (path, _) in host.files().iter().filter(|it| it.0.starts_with(directory)) {
            disk.replace_directory(path, &DiskImage::default());
        }
        host.restore_disk(&disk);
    }

    /// Returns a node's replica of [`TOPIC`].
    fn replica(&self, node: i32) -> Option<Rc<Partition>> {
        let shards = self.cluster.node(NodeId(node)).shards()?;
        let topic = shards[0].image().topic_named(TOPIC)?.id;
        let mut partitions = shards.iter().flat_map(|it| it.partitions());
        partitions.find(|it| it.id().topic == topic)
    }

    /// Returns the leader of [`TOPIC`] in a node's metadata.
    fn leader(&self, node: i32) -> Option<NodeId> {
        let shards = self.cluster.node(NodeId(node)).shards()?;
        shards[0].image().topic_named(TOPIC)?.partitions[0].leader
    }

    fn dial(&self, node: i32) -> Link {
        let address = self.cluster.host(NodeId(node)).address(PORT);
        let dial = Link::dial_at(&self.cluster.context, address, NAMES_VERSION_MAX);
        let mut link = self.simulation().block_on(dial).unwrap();
        link.set_request_timeout(Self::PATIENCE);
        link
    }

    /// Sends a request, and lets the node take it as far as it can.
    fn send<C: Call>(&self, link: &mut Link, request: &C) {
        let send = link.send(&self.cluster.context, request);
        self.simulation().block_on(send).unwrap();
        self.simulation().run_for(Duration::from_millis(100));
    }

    fn receive<C: Call>(&self, link: &mut Link) -> C::Response {
        let receive = link.receive::<C>(&self.cluster.context);
        self.simulation().block_on(receive).unwrap()
    }

    fn call<C: Call>(&self, node: i32, request: &C) -> C::Response {
        let mut link = self.dial(node);
        self.send(&mut link, request);
        self.receive::<C>(&mut link)
    }

    /// Creates a topic with one partition, through its leader.
    fn create(&self, name: &str, replicas: &[i32]) -> Checked {
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: name.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: vec![create_topics::Assignment {
                    partition_index: 0,
                    broker_ids: replicas.to_vec(),
                }],
                configs: Vec::new(),
            }],
            timeout_ms: 10_000,
            validate_only: false,
        };
        assert_eq!(self.call(replicas[0], &request).topics[0].error_code, 0);
        self.heal()
    }

    fn write(&self, node: i32, sequence: i32) {
        let response = self.call(node, &produce_to(&[TOPIC], sequence));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

fn builder(sequence: i32) -> BatchBuilder {
    builder_of(ProducerId(7), sequence)
}

fn builder_of(id: ProducerId, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Compression::None).with_producer(Producer {
        id,
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    })
}

fn with_record(mut builder: BatchBuilder) -> Bytes {
    let record = NewRecord {
        timestamp: TimestampMs::NONE,
        key: None,
        value: Some(b"value"),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

/// The first topic gets this sequence number, and the others their first batch.
fn produce_to(topics: &[&str], mut sequence: i32) -> produce::Request {
    let topic = |name: &&str| produce::TopicData {
        name: (*name).to_owned(),
        partition_data: vec![produce::PartitionData {
            index: 0,
            records: Some(with_record(builder(std::mem::take(&mut sequence)))),
        }],
        ..produce::TopicData::default()
    };
    produce::Request {
        transactional_id: None,
        acks: -1,
        timeout_ms: 5_000,
        topic_data: topics.iter().map(topic).collect(),
    }
}

/// Has no producer ID, so the leader cannot recognize a repetition.
fn plain_produce() -> produce::Request {
    produce_with(&[TOPIC], BatchBuilder::new(Compression::None))
}

/// Like [`produce_to`], with another batch for the first topic.
fn produce_with(topics: &[&str], builder: BatchBuilder) -> produce::Request {
    let mut request = produce_to(topics, 0);
    request.topic_data[0].partition_data[0].records = Some(with_record(builder));
    request
}

fn fetch_request() -> fetch::Request {
    fetch::Request {
        max_wait_ms: 5_000,
        min_bytes: 1,
        max_bytes: 1_000,
        topics: vec![fetch::Topic {
            topic: TOPIC.to_owned(),
            partitions: vec![fetch::Partition {
                current_leader_epoch: -1,
                partition_max_bytes: 1_000,
                ..fetch::Partition::default()
            }],
            ..fetch::Topic::default()
        }],
        ..fetch::Request::default()
    }
}

/// An operator's abort for the producer of [`builder`].
fn abort_request() -> write_txn_markers::Request {
    let markers = vec![write_txn_markers::Marker {
        producer_id: 7,
        topics: vec![write_txn_markers::Topic {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0],
        }],
        ..write_txn_markers::Marker::default()
    }];
    write_txn_markers::Request { markers }
}

fn move_to(replicas: &[i32]) -> reassign::Request {
    reassign::Request {
        topics: vec![reassign::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![reassign::Partition {
                partition_index: 0,
                replicas: Some(replicas.to_vec()),
            }],
        }],
        ..reassign::Request::default()
    }
}

#[test]
fn a_connection_finds_a_replica_that_has_come_back_on_another_shard() -> Checked {
    let run = Run::new(2, &[1])?;
    run.restart_with(1, 4)?;
    run.create(TOPIC, &[1])?;
    run.write(1, 0);
    let mut link = run.dial(1);
    let mut fetch = || {
        run.send(&mut link, &fetch_request());
        let response = run.receive::<fetch::Request>(&mut link);
        let partition = &response.responses[0].partitions[0];
        assert_eq!((partition.error_code, partition.high_watermark), (0, 1));
        let shards = run.cluster.node(NodeId(1)).shards().unwrap();
        shards[0].router.owner(run.replica(1).unwrap().id()).0
    };
    assert_eq!(fetch(), 3);
    run.call(1, &move_to(&[2]));
    run.expect("the replica stays", |it| it.replica(1).is_none())?;
    run.create("other", &[1])?;
    run.call(1, &move_to(&[1]));
    run.expect("it does not return", |it| it.replica(2).is_none())?;
    run.heal()?;
    assert_eq!(fetch(), 2);
    Ok(())
}

#[test]
fn a_follower_with_one_shard_copies_from_another_shard_of_its_leader() -> Checked {
    let run = Run::new(2, &[1])?;
    run.restart_with(1, 8)?;
    run.create(TOPIC, &[1, 2])?;
    // Each connection carries enough frames for its relay to wait for a confirmation.
    for sequence in 0..140 {
        if sequence % 70 == 0 {
            run.restart_with(2, 1)?;
        }
        run.write(1, sequence);
        let copied = run.replica(2).unwrap().log().positions().high_watermark;
        assert_eq!(copied.get(), i64::from(sequence) + 1);
    }
    Ok(())
}

#[test]
fn a_follower_whose_disk_hangs_gets_one_window_and_then_the_rest() -> Checked {
    assert_eq!(copied_without_a_sync()?, 3);
    replica::mutants::choose(Some(replica::mutants::Mutant::WindowIgnored));
    let unlimited = copied_without_a_sync();
    replica::mutants::choose(None);
    assert_eq!(unlimited?, 8);
    Ok(())
}

/// Writes eight batches with a window of three, and returns how many reach the follower.
fn copied_without_a_sync() -> Checked<i64> {
    let run = Run::new(2, &[1])?;
    let leader = run.cluster.node(NodeId(1));
    let mut config = (*leader.config()).clone();
    config.replication_window = Some((3 * with_record(builder(0)).len()).into());
    leader.configure(config);
    run.restart_with(1, 2)?;
    run.create(TOPIC, &[1, 2])?;
    run.write(1, 0);
    let delay = Duration::from_millis(1_500);
    let follower = run.cluster.host(NodeId(2));
    follower.set_disk(runtime::sim::DiskPlan {
        latency: (delay, delay),
        ..Default::default()
    });
    let mut link = run.dial(1);
    for sequence in 1..=8 {
        run.send(&mut link, &produce_to(&[TOPIC], sequence));
    }
    let positions = || run.replica(2).unwrap().log().positions();
    let copied = positions().end.get() - 1;
    follower.set_disk(runtime::sim::DiskPlan::default());
    run.expect("the stream does not go on", |_| {
        positions().high_watermark.get() == 9
    })?;
    Ok(copied)
}

#[test]
fn a_leader_change_during_a_read_is_no_storage_error_unless_the_read_hangs() -> Checked {
    let run = Run::new(3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    run.write(1, 0);
    // The record is then only on the disk.
    run.restart_with(1, 1)?;
    assert_eq!(run.leader(1), Some(NodeId(2)));
    let (host, directory) = (run.cluster.host(NodeId(1)), Path::new(FIRST_DIRECTORY));
    host.hang_reads(directory);
    let mut link = run.dial(1);
    run.send(&mut link, &fetch_request());
    run.stop(2)?;
    let code = |it: fetch::Response| it.responses[0].partitions[0].error_code;
    let abandoned = code(run.receive::<fetch::Request>(&mut link));
    assert_eq!(abandoned, ErrorCode::NotLeaderOrFollower.code());

    let fetch_after = |seconds| {
        run.simulation().run_for(Duration::from_secs(seconds));
        code(run.call(1, &fetch_request()))
    };
    assert_eq!(fetch_after(0), ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(fetch_after(10), ErrorCode::KafkaStorageError.code());
    host.resume_directory(directory);
    assert_eq!(fetch_after(1), 0);
    Ok(())
}

#[test]
fn a_leader_change_during_an_operators_abort_is_no_storage_error() -> Checked {
    let run = Run::new(2, &[2])?;
    run.create(TOPIC, &[1])?;
    run.write(1, 0);
    // The abort then has to load the partition's producers.
    run.stop(1)?;
    let host = run.cluster.host(NodeId(1));
    host.hang_reads(&Path::new(FIRST_DIRECTORY).join("logs"));
    run.cluster.node(NodeId(1)).start(1);
    run.heal()?;
    assert!(run.replica(1).unwrap().log().needs_producers_loaded());
    let mut link = run.dial(1);
    run.send(&mut link, &abort_request());
    run.simulation().pause(host);
    run.expect("the node is not fenced", |it| it.leader(2).is_none())?;
    run.simulation().resume(host);
    let response = run.receive::<write_txn_markers::Request>(&mut link);
    let code = response.markers[0].topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    Ok(())
}

#[test]
fn a_fetch_of_a_partition_that_moves_away_is_sent_to_the_new_leader() -> Checked {
    let run = Run::new(2, &[1])?;
    run.create(TOPIC, &[1])?;
    let mut link = run.dial(1);
    run.send(&mut link, &fetch_request());
    run.call(1, &move_to(&[2]));
    let response = run.receive::<fetch::Request>(&mut link);
    let code = response.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    Ok(())
}

#[test]
fn a_stopping_node_repeats_a_batch_until_the_new_leader_knows_of_its_election() -> Checked {
    let run = Run::new(3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    let (mut link, host) = (run.dial(1), run.cluster.host(NodeId(2)));
    let metadata = Path::new(FIRST_DIRECTORY).join("metadata");
    host.hang_directory(&metadata);
    run.cluster.node(NodeId(1)).request_stop();
    run.expect("there is no handover", |it| it.leader(1) == Some(NodeId(2)))?;
    run.send(&mut link, &produce_to(&[TOPIC], 0));
    assert_eq!(run.leader(2), Some(NodeId(1)));
    host.resume_directory(&metadata);
    let response = run.receive::<produce::Request>(&mut link);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    Ok(())
}

#[test]
fn a_stopping_node_forwards_no_batch_behind_one_that_it_has_refused() -> Checked {
    let run = Run::new(3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    run.create("other", &[1, 3])?;
    let mut link = run.dial(1);
    run.cluster.node(NodeId(1)).request_stop();
    run.expect("there is no handover", |it| it.leader(1) == Some(NodeId(2)))?;
    // A request for two new leaders is not forwarded.
    let first = produce_to(&[TOPIC, "other"], 0);
    let send = link.send(&run.cluster.context, &first);
    run.simulation().block_on(send).unwrap();
    run.send(&mut link, &produce_to(&[TOPIC], 1));
    for sequence in [0, 1] {
        let response = run.receive::<produce::Request>(&mut link);
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
        run.write(2, sequence);
    }
    assert_eq!(run.replica(2).unwrap().log().positions().end.get(), 2);
    Ok(())
}

#[test]
fn a_forwarded_batch_of_an_unknown_producer_must_be_its_first() -> Checked {
    let run = Run::new(3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    run.write(1, 5);
    let (mut known, mut unknown) = (run.dial(1), run.dial(1));
    run.cluster.node(NodeId(1)).request_stop();
    run.expect("there is no handover", |it| it.leader(1) == Some(NodeId(2)))?;
    let batch = |id, sequence| produce_with(&[TOPIC], builder_of(ProducerId(id), sequence));
    let code = |it: produce::Response| it.responses[0].partition_responses[0].error_code;
    let next = batch(7, 6);
    let send = known.send(&run.cluster.context, &next);
    run.simulation().block_on(send).unwrap();
    run.send(&mut unknown, &batch(8, 6));
    assert_eq!(code(run.receive::<produce::Request>(&mut known)), 0);
    let refused = code(run.receive::<produce::Request>(&mut unknown));
    assert_eq!(refused, ErrorCode::NotLeaderOrFollower.code());
    // A client may learn of the new leader before it reads that response.
    let overtaking = code(run.call(2, &batch(8, 7)));
    assert_eq!(overtaking, ErrorCode::OutOfOrderSequenceNumber.code());
    // A still earlier batch could be in flight.
    let doubtful = code(run.call(2, &batch(8, 5)));
    assert_eq!(doubtful, ErrorCode::NotEnoughReplicas.code());
    for sequence in [5, 6, 7] {
        assert_eq!(code(run.call(2, &batch(8, sequence))), 0);
    }
    assert_eq!(run.replica(2).unwrap().log().positions().end.get(), 5);
    Ok(())
}

#[test]
fn a_stopping_node_does_not_repeat_a_batch_that_the_new_leader_has_appended() -> Checked {
    let run = Run::new(4, &[3])?;
    run.create(TOPIC, &[1, 2, 3, 4])?;
    let mut link = run.dial(1);
    // The batch is then still uncommitted when the leader changes again.
    run.simulation().pause(run.cluster.host(NodeId(4)));
    run.cluster.node(NodeId(1)).request_stop();
    run.expect("there is no handover", |it| it.leader(2) == Some(NodeId(2)))?;
    run.send(&mut link, &plain_produce());
    let end = || run.replica(3).unwrap().log().positions().end.get();
    assert_eq!(end(), 1);
    run.call(3, &move_to(&[3, 2, 4]));
    run.call(3, &elect_leaders::Request::default());
    assert_eq!(run.leader(3), Some(NodeId(3)));
    let response = run.receive::<produce::Request>(&mut link);
    assert_eq!(end(), 1);
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    Ok(())
}

#[test]
fn a_held_back_batch_can_be_retried_although_its_topic_is_deleted() -> Checked {
    let run = Run::new(2, &[1])?;
    run.create("slow", &[1, 2])?;
    let mut link = run.dial(1);
    run.send(&mut link, &produce_to(&[TOPIC], 0));
    run.receive::<produce::Request>(&mut link);
    run.create(TOPIC, &[1])?;
    // The other topic's follower delays the response until after the deletion.
    run.simulation().pause(run.cluster.host(NodeId(2)));
    run.send(&mut link, &produce_to(&[TOPIC, "slow"], 1));
    let delete = client::admin::delete_topics(&[TOPIC], Run::PATIENCE, i16::MAX);
    let mut admin = run.dial(1);
    run.send(&mut admin, &delete);
    assert!(run.replica(1).is_none());
    run.simulation().resume(run.cluster.host(NodeId(2)));
    let response = run.receive::<produce::Request>(&mut link);
    let code = ErrorCode::from_wire(response.responses[0].partition_responses[0].error_code);
    assert!(code.is_some_and(ErrorCode::is_retriable), "{code:?}");
    Ok(())
}

#[test]
fn a_voter_with_a_new_disk_has_its_vote_as_soon_as_it_is_ready() -> Checked {
    let run = Run::new(3, &[1, 2, 3])?;
    for (node, broker) in run.cluster.nodes() {
        run.expect("not all nodes become voters", |_| {
            (broker.controller()).is_some_and(|it| it.status().voters.len() == 3)
        })?;
        run.cluster.crash(node, Crash::Process);
        broker.host.restore_disk(&DiskImage::default());
        run.cluster.start(node);
        broker.wait_ready()?;
        assert!(broker.controller().unwrap().status().observers.is_empty());
        run.heal()?;
    }
    Ok(())
}

#[test]
fn an_observer_finds_a_controller_that_has_a_new_address() -> Checked {
    let run = Run::new(2, &[1])?;
    run.stop(1)?;
    run.cluster.node(NodeId(1)).cluster_port.update(|it| it + 1);
    run.start(1, &[1]);
    run.heal()?;
    run.create(TOPIC, &[2, 1])
}

#[test]
fn a_node_that_moves_with_the_only_voter_joins_through_its_new_address() -> Checked {
    let run = Run::new(2, &[1])?;
    run.cluster.crash_all(Crash::Process);
    for (_, broker) in run.cluster.nodes() {
        broker.cluster_port.update(|it| it + 1);
    }
    run.start(1, &[1]);
    run.start(2, &[1]);
    run.heal()?;
    run.create(TOPIC, &[2, 1])
}

#[test]
fn the_voters_find_a_quorum_that_was_recovered_on_a_broker() -> Checked {
    let run = Run::new(4, &[1, 2, 3])?;
    run.create(TOPIC, &[1, 2, 4])?;
    run.cluster.crash_all(Crash::Process);
    run.cluster.recover_quorum(NodeId(4)).unwrap();
    run.empty(1, Path::new("/data/metadata"));
    run.start(1, &[1, 2, 3, 4]);
    run.cluster.start(NodeId(4));
    run.cluster.node(NodeId(1)).wait_ready()?;
    run.expect("the other voters do not join", |it| {
        // A node exits when it learns of a recovery, and the command line starts it again.
        it.cluster.start_all();
        it.cluster.is_healthy()
    })?;
    assert!(run.replica(2).is_some());
    Ok(())
}

#[test]
fn a_replica_without_files_loses_the_election_after_a_quorum_recovery() -> Checked {
    // The seed decides the order in which the replicas start and report.
    (0..16).try_for_each(elect_after_losing_files)
}

fn elect_after_losing_files(seed: u64) -> Checked {
    let run = Run::with_seed(seed, 3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    run.write(1, 0);
    run.stop(2)?;
    run.write(1, 1);
    run.stop(1)?;
    run.stop(3)?;
    for segment in damage::segments(run.cluster.host(NodeId(1)), "logs") {
        run.empty(1, segment.path.parent().unwrap());
    }
    run.cluster.recover_quorum(NodeId(3)).unwrap();
    run.expect("no leader is elected", |it| {
        it.cluster.start_all();
        it.leader(3).is_some()
    })?;
    assert_eq!(run.leader(3), Some(NodeId(2)));
    Ok(())
}

#[test]
fn a_former_leader_rejoins_with_a_deletion_that_it_has_not_replicated() -> Checked {
    let run = Run::new(3, &[3])?;
    run.create(TOPIC, &[1, 2])?;
    run.write(1, 0);
    run.write(1, 1);
    let [leader, follower] = [1, 2].map(|it| run.cluster.host(NodeId(it)));
    run.simulation().cut_link(leader, follower);
    let delete = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset: 1,
            }],
        }],
        timeout_ms: 50,
    };
    let code = run.call(1, &delete).topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    run.simulation().expire_link(leader, follower);
    run.cluster.crash(NodeId(1), Crash::Process);
    run.simulation().restore_link(leader, follower);
    run.expect("no failover", |it| it.leader(3) == Some(NodeId(2)))?;
    run.cluster.start_all();
    run.heal()?;
    let starts = [1, 2].map(|it| run.replica(it).unwrap().log().positions().start.get());
    assert_eq!(starts, [1, 0]);
    Ok(())
}

#[test]
fn a_transaction_that_no_coordinator_knows_is_aborted_by_the_sweep() -> Checked {
    let run = Run::new(1, &[])?;
    run.create(TOPIC, &[1])?;
    let log = Rc::clone(run.replica(1).unwrap().log());
    run.finish("an append", async move {
        let batch = with_record(builder(0).transactional());
        let batch = record::check_stored(Batch::parse(&batch).unwrap()).unwrap();
        let context = AppendContext {
            now: runtime::wall_clock(),
            leader_epoch: log.latest_epoch(),
            first_sequence: FirstSequence::Unchecked,
        };
        log.until_writable().await.unwrap();
        log.append(&batch, context).unwrap();
    })?;
    run.stop(1)?;
    run.cluster.start_all();
    run.heal()?;
    let is_aborted = |it: &Run| it.replica(1).unwrap().log().positions().last_stable.get() == 2;
    assert!(run.until(SWEEP_TIME, is_aborted)?);
    Ok(())
}
