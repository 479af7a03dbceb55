//! The rules of streams that only cost time or memory if they are broken. Each sequence runs with
//! and without the mutants of its rules. Node 1 leads, node 2 follows, and node 3 is the controller.

use std::cell::Cell;
use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker::mutants::streams::{self, Mutant};
use broker::partition::Partition;
use config::NodeConfig;
use record::{BatchBuilder, Compression, NewRecord};
use replica::mutants::Mutant as Replica;
use runtime::sim::{Caller, Crash, DiskIo, Hardware, NetworkPlan, NodeHandle, Work};
use types::{ByteCount, NodeId, TimestampMs};
use wire::messages::{create_topics, describe_log_dirs, produce};

use super::{Run, TOPIC};
use crate::checkers::Checked;
use crate::harness::broker::PORT;
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver as _;
use crate::harness::settings::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use crate::rng::Rng;
use crate::work::nodes::start_process;

const LATENCY: Duration = Duration::from_micros(50);

/// The size of a large record. One of them exhausts the memory of a follower's data directory.
const LARGE: usize = 400_000;

/// Settings with which a follower stays in the ISR, whatever happens to it in these runs.
const PATIENT: &[&str] = &["min.insync.replicas=2", "broker.session.timeout.ms=20000"];

/// Gives disks and links constant latencies, and counts the leader's bytes.
struct Meter {
    leader: IpAddr,
    follower: IpAddr,
    follower_disk: Cell<Duration>,
    /// The latency from the leader to the follower.
    distance: Cell<Duration>,
    read: Cell<u64>,
    sent: Cell<u64>,
}

impl Hardware for Meter {
    fn disk_time(&self, caller: Caller, io: DiskIo) -> Duration {
        match io {
            DiskIo::Read(size) if caller.host == self.leader => self.read.update(|it| it + size),
            DiskIo::Write(..) if caller.host == self.follower => return self.follower_disk.get(),
            _ => {}
        }
        LATENCY
    }

    fn link_time(&self, caller: Caller, to: IpAddr, size: u64) -> Duration {
        if caller.host != self.leader || to != self.follower {
            return LATENCY;
        }
        self.sent.update(|it| it + size);
        self.distance.get()
    }

    fn pause_time(&self, _: Caller) -> Duration {
        Duration::ZERO
    }

    fn count(&self, _: Caller, _: Work) {}
}

struct Streams {
    run: Run,
    meter: Rc<Meter>,
}

impl Streams {
    fn start(
        settings: &[&str],
        tcp_window: ByteCount,
        adjust: fn(&mut NodeConfig),
    ) -> Checked<Self> {
        let rng = Rng::new(1);
        let cluster = Cluster::with_seed(1, 3, &rng);
        cluster.use_latest_version();
        cluster.simulation.set_network(NetworkPlan {
            window: tcp_window,
            ..NetworkPlan::default()
        });
        for (id, node) in cluster.nodes() {
            let mut all = cluster.membership(id, &[NodeId(3)]);
            all.push(match id.0 {
                2 => format!("data.dir={FIRST_DIRECTORY},{SECOND_DIRECTORY}"),
                _ => format!("data.dir={FIRST_DIRECTORY}"),
            });
            all.push("log.scrubber.enable=false".to_owned());
            all.extend(settings.iter().copied().map(str::to_owned));
            let mut config = NodeConfig::parse("", &all).unwrap();
            adjust(&mut config);
            node.configure(config);
            start_process(node, 1);
        }
        let meter = Rc::new(Meter {
            leader: cluster.host(NodeId(1)).address(PORT).ip(),
            follower: cluster.host(NodeId(2)).address(PORT).ip(),
            follower_disk: Cell::new(LATENCY),
            distance: Cell::new(LATENCY),
            read: Cell::new(0),
            sent: Cell::new(0),
        });
        let cluster = Rc::new(cluster);
        let run = Run { cluster, rng };
        run.heal()?;
        run.simulation().set_hardware(meter.clone());
        Ok(Self { run, meter })
    }

    /// Starts a follower with little memory for its logs. Each of four partitions has one record.
    fn with_small_follower() -> Checked<Self> {
        let this = Self::start(PATIENT, ByteCount::kib(256), |config| {
            if config.node_id == NodeId(2) {
                config.tail_memory_max = ByteCount::kib(512);
            }
        })?;
        this.create(4, &[1, 2])?;
        this.produce(0..4, 1, -1);
        Ok(this)
    }

    fn create(&self, partitions: i32, replicas: &[i32]) -> Checked {
        let assign = |partition_index| create_topics::Assignment {
            partition_index,
            broker_ids: replicas.to_vec(),
        };
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: TOPIC.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: (0..partitions).map(assign).collect(),
                configs: Vec::new(),
            }],
            timeout_ms: 10_000,
            validate_only: false,
        };
        assert_eq!(self.run.call(1, &request).topics[0].error_code, 0);
        self.wait(200);
        self.run.heal()
    }

    fn add_follower(&self, partition: i32) {
        let targets = [(
            (TOPIC.to_owned(), partition),
            Some(vec![NodeId(1), NodeId(2)]),
        )];
        let request = client::admin::reassign(&targets.into(), Run::PATIENCE);
        assert_eq!(self.run.call(1, &request).error_code, 0);
    }

    /// Writes a record to each partition, and returns the time that it took.
    fn produce(
        &self,
        partitions: impl IntoIterator<Item = i32>,
        size: usize,
        acks: i16,
    ) -> Duration {
        let value = vec![1; size];
        let record = NewRecord {
            timestamp: TimestampMs::NONE,
            key: None,
            value: Some(&value),
            headers: &[],
        };
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&record).unwrap();
        let batch = builder.build().unwrap();
        let data = |index| produce::PartitionData {
            index,
            records: Some(batch.clone()),
        };
        let request = produce::Request {
            transactional_id: None,
            acks,
            timeout_ms: 10_000,
            topic_data: vec![produce::TopicData {
                name: TOPIC.to_owned(),
                partition_data: partitions.into_iter().map(data).collect(),
                ..produce::TopicData::default()
            }],
        };
        let mut link = self.run.dial(1);
        let began = self.run.simulation().now();
        let call = link.call(&self.run.cluster.context, &request);
        let response = self.run.simulation().block_on(call).unwrap();
        for partition in &response.responses[0].partition_responses {
            assert_eq!(partition.error_code, 0);
        }
        self.run.simulation().now().since(began)
    }

    /// Writes large records without waiting for the follower.
    fn fill(&self, partition: i32, count: usize) {
        for _ in 0..count {
            self.produce([partition], LARGE, 1);
        }
    }

    fn wait(&self, ms: u64) {
        self.run.simulation().run_for(Duration::from_millis(ms));
    }

    fn host(&self, node: i32) -> &NodeHandle {
        self.run.cluster.host(NodeId(node))
    }

    fn replica(&self, node: i32, index: i32) -> Option<Rc<Partition>> {
        let shards = self.run.cluster.node(NodeId(node)).shards().unwrap();
        let mut partitions = shards[0].partitions().into_iter();
        partitions.find(|it| it.id().partition.get() == index)
    }

    /// Returns the follower's log end offset.
    fn copied(&self, index: i32) -> i64 {
        self.replica(2, index)
            .map_or(0, |it| it.log().positions().end.get())
    }

    /// Returns a partition that the follower keeps in a directory.
    fn partition_in(&self, directory: &str) -> i32 {
        let request = describe_log_dirs::Request { topics: None };
        let results = self.run.call(2, &request).results;
        let result = results.iter().find(|it| it.log_dir == directory).unwrap();
        result.topics[0].partitions[0].partition_index
    }

    /// Hangs the follower's second directory during `events`, which gets one of its partitions.
    /// Returns how many records of that partition the follower lacks a second later.
    fn missing_after_hang(&self, events: impl FnOnce(i32)) -> i64 {
        let hung = self.partition_in(SECOND_DIRECTORY);
        self.host(2).hang_directory(Path::new(SECOND_DIRECTORY));
        events(hung);
        self.host(2).resume_directory(Path::new(SECOND_DIRECTORY));
        self.wait(1_000);
        self.replica(1, hung).unwrap().log().positions().end.get() - self.copied(hung)
    }
}

#[derive(Clone, Copy, Debug)]
enum Bug {
    Broker(Mutant),
    Replica(Replica),
}

/// Checks that a run's figure is within a range, but not with a mutant.
#[track_caller]
fn check(bug: Bug, range: Range<i64>, run: impl Fn() -> Checked<i64>) -> Checked {
    let right = run()?;
    let switch = |is_on| match bug {
        Bug::Broker(it) => streams::switch(it, is_on),
        Bug::Replica(it) => replica::mutants::switch(it, is_on),
    };
    switch(true);
    let wrong = run();
    switch(false);
    let wrong = wrong?;
    assert!(
        range.contains(&right) && !range.contains(&wrong),
        "{right}, and {wrong} with {bug:?}"
    );
    Ok(())
}

/// Fills a window of three records and stops the controller, so that the leader sends probes.
fn probed() -> Checked<Streams> {
    let streams = Streams::start(&["min.insync.replicas=2"], ByteCount::kib(256), |config| {
        config.replication_window = Some((3 * LARGE).into());
    })?;
    streams.create(1, &[1, 2])?;
    streams.produce([0], 1, -1);
    streams.run.cluster.crash(NodeId(3), Crash::Process);
    streams.host(2).hang_directory(Path::new("/"));
    streams.fill(0, 6);
    streams.wait(5_000);
    Ok(streams)
}

#[test]
fn a_follower_with_a_full_window_still_confirms_its_leader() -> Checked {
    check(Bug::Broker(Mutant::ProbeWaitsForWindow), 0..1, || {
        Ok(probed()?.replica(1, 0).unwrap().is_cut_off().into())
    })
}

#[test]
fn a_probe_adds_nothing_to_a_full_window() -> Checked {
    check(Bug::Broker(Mutant::ProbeOverrunsWindow), 4..5, || {
        Ok(probed()?.copied(0))
    })
}

#[test]
fn records_that_wait_briefly_for_their_log_are_sent_once() -> Checked {
    check(Bug::Broker(Mutant::BacklogSkipped), 0..1, || {
        let streams = Streams::with_small_follower()?;
        Ok(streams.missing_after_hang(|hung| {
            streams.fill(hung, 6);
            streams.wait(10);
            streams
                .run
                .simulation()
                .cut_link(streams.host(1), streams.host(2));
        }))
    })
}

#[test]
fn records_that_wait_too_long_are_fetched_again() -> Checked {
    check(Bug::Replica(Replica::DroppedRecordsAwaited), 0..1, || {
        let streams = Streams::with_small_follower()?;
        Ok(streams.missing_after_hang(|hung| {
            streams.fill(hung, 6);
            streams.wait(2_100);
        }))
    })
}

#[test]
fn records_that_a_backlog_has_no_room_for_are_fetched_again() -> Checked {
    check(Bug::Broker(Mutant::OverflowIgnored), 0..1, || {
        let streams = Streams::with_small_follower()?;
        Ok(streams.missing_after_hang(|hung| {
            streams.fill(hung, 20);
            streams.wait(10);
        }))
    })
}

#[test]
fn the_backlog_of_one_disk_does_not_delay_another() -> Checked {
    check(Bug::Broker(Mutant::BacklogUnlimited), 0..10, || {
        let streams = Streams::with_small_follower()?;
        let healthy = streams.partition_in(FIRST_DIRECTORY);
        let mut latency = Duration::ZERO;
        let missing = streams.missing_after_hang(|hung| {
            streams.fill(hung, 28);
            latency = streams.produce([healthy], 1, -1);
        });
        assert_eq!(missing, 0);
        Ok(latency.as_millis().try_into().unwrap())
    })
}

#[test]
fn a_follower_with_a_slow_disk_gets_most_records_only_once() -> Checked {
    check(Bug::Broker(Mutant::WindowNotReduced), 100..170, || {
        let streams = Streams::with_small_follower()?;
        streams.meter.follower_disk.set(Duration::from_millis(20));
        streams.fill(0, 100);
        streams
            .run
            .expect("the follower stays behind", |_| streams.copied(0) == 101)?;
        Ok((streams.meter.sent.get() / ByteCount::from(LARGE).0).cast_signed())
    })
}

#[test]
fn a_sync_is_reported_while_later_records_wait_for_memory() -> Checked {
    check(Bug::Broker(Mutant::BlockedFollowerSilent), 2..3, || {
        let streams = Streams::with_small_follower()?;
        streams.meter.follower_disk.set(Duration::from_millis(100));
        streams.produce([0], 1, 1);
        streams.fill(0, 4);
        let synced = || {
            streams
                .replica(2, 0)
                .unwrap()
                .log()
                .positions()
                .acknowledged
        };
        streams
            .run
            .expect("nothing is synced", |_| synced().get() > 1)?;
        streams.wait(5);
        Ok(streams
            .replica(1, 0)
            .unwrap()
            .log()
            .positions()
            .high_watermark
            .get())
    })
}

#[test]
fn a_distant_replica_that_catches_up_keeps_pace_with_its_producer() -> Checked {
    check(Bug::Replica(Replica::CatchUpIgnoresGrowth), 20..31, || {
        let streams = Streams::start(&[], ByteCount::mib(32), |_| {})?;
        streams.create(1, &[1])?;
        streams.fill(0, 15);
        streams.meter.distance.set(Duration::from_millis(100));
        streams.add_follower(0);
        streams
            .run
            .expect("no stream begins", |_| streams.copied(0) > 1)?;
        streams.fill(0, 15);
        streams.wait(150);
        Ok(streams.copied(0))
    })
}

#[test]
fn a_replica_catches_up_from_memory_while_the_reads_for_others_hang() -> Checked {
    check(Bug::Broker(Mutant::MemoryWaitsForDisk), 1..2, || {
        let streams = Streams::start(&[], ByteCount::kib(256), |_| {})?;
        streams.create(3, &[1])?;
        streams.produce(0..2, LARGE, 1);
        streams.run.restart_with(1, 1)?;
        // The leader loads its logs for the new replicas, before their fetches arrive.
        streams
            .run
            .simulation()
            .cut_link(streams.host(2), streams.host(1));
        streams.add_follower(0);
        streams.add_follower(1);
        streams.produce([2], 1, 1);
        streams.host(1).hang_reads(Path::new(FIRST_DIRECTORY));
        streams
            .run
            .simulation()
            .restore_link(streams.host(2), streams.host(1));
        streams.wait(1_200);
        streams.add_follower(2);
        streams.wait(200);
        assert_eq!([0, 1].map(|it| streams.copied(it)), [0, 0]);
        Ok(streams.copied(2))
    })
}

/// Stops a follower that lacks 32 MB, nearly all of which its leader has only on disk. Returns the
/// MiB that the leader has then read and not sent.
fn held_for_stalled_follower(partitions: i32) -> Checked<i64> {
    let streams = Streams::start(PATIENT, ByteCount::kib(256), |config| {
        config.tail_memory_max = ByteCount::mib(2);
        config.cache_share = (ByteCount::ZERO, ByteCount::ZERO);
    })?;
    let simulation = streams.run.simulation();
    let Meter { read, sent, .. } = &*streams.meter;
    streams.create(partitions, &[1, 2])?;
    simulation.pause(streams.host(2));
    let size = usize::try_from(32_000_000 / partitions).unwrap();
    for first in (0..partitions).step_by(50) {
        streams.produce(first..first + 50, size, 1);
    }
    read.set(0);
    sent.set(0);
    // The next frames start a read for every partition.
    simulation.resume(streams.host(2));
    simulation
        .run_until(Run::PATIENCE, || read.get() > 1 << 20)
        .unwrap();
    simulation.pause(streams.host(2));
    streams.wait(3_000);
    Ok((read.get().saturating_sub(sent.get()) >> 20).cast_signed())
}

#[test]
fn a_follower_that_stops_reading_costs_less_than_a_window() -> Checked {
    check(Bug::Broker(Mutant::ReadsNotCharged), 1..16, || {
        held_for_stalled_follower(100)
    })
}

#[test]
fn a_follower_of_10_000_partitions_that_stops_reading_costs_less_than_a_window() -> Checked {
    let mib = held_for_stalled_follower(10_000)?;
    assert!((1..16).contains(&mib), "{mib} MiB");
    Ok(())
}
