//! Loads a group coordinator from its log, and migrates the snapshots of release 0.1.0.
//!
//! Release 0.1.0 kept a snapshot next to the log and deleted the records that it covered. For such
//! a log, the full state is appended before any request is served, and then the snapshot is
//! removed:
//!
//! ```text
//!              snapshot
//!                 ▼
//!   | deleted     | later records     | appended state: the latest value of each key |
//!   0          start                 end
//! ```
//!
//! If the node stops partway, the next start finds the snapshot again and computes the same state,
//! however much of it was already appended.

use std::time::Duration;

use bytes::Bytes;
use coordinator::{Coordinator, PersistentState, Record, RecordBytes, Settings, SnapshotError};
use record::BuildError;
use runtime::LogRateLimiter;
use storage::{AppendError, FirstSequence, Log};
use types::{Offset, Sequence, TimestampMs};

use crate::causes::with_causes;
use crate::coordinators::{self, Entry, ReplayError};
use crate::partition::{AppendRejection, Partition};

/// The approximate size of the batches in which a snapshot's state is appended.
const BATCH_SIZE: usize = 64 * 1024;

/// The delay before retrying a failed append or snapshot removal.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A failure to load a coordinator. Its groups are unavailable, but no data is lost.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// Checking for the snapshot or reading it failed.
    #[error("the snapshot cannot be read")]
    State(#[from] storage::Error),
    /// The snapshot is corrupt.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The snapshot's end offset is outside the log.
    #[error("the snapshot ends at offset {snapshot}, but the log has offsets {start} to {end}")]
    Gap {
        /// The first offset that the snapshot does not cover.
        snapshot: Offset,
        start: Offset,
        end: Offset,
    },
    /// Appending the snapshot's state failed permanently.
    #[error("the snapshot cannot be moved into the log")]
    Append(#[from] AppendRejection),
    /// A record exceeds the maximum batch size.
    #[error("a record of the snapshot is too large")]
    TooLarge(#[from] BuildError),
}

/// Loads a coordinator from a partition's log. On return, the log holds the complete state.
///
/// Migrating a snapshot waits while the disk is full. Compaction must be paused, because it could
/// remove a tombstone for a key in the snapshot or in records that were already replayed.
pub(super) async fn load(
    partition: &Partition,
    settings: Settings,
) -> Result<Coordinator, LoadError> {
    let log = partition.log();
    let Some(snapshot) = log.legacy_state().await? else {
        let mut coordinator = Coordinator::new(settings);
        replay(log, &mut coordinator, log.positions().start).await?;
        return Ok(coordinator);
    };
    let read = move || Coordinator::from_snapshot(settings, &snapshot);
    let (mut coordinator, end) = runtime::offload(read).await?;
    check_contiguous(log, end)?;
    replay(log, &mut coordinator, end).await?;
    append(partition, coordinator.persistent()).await?;
    remove_snapshot(partition).await?;
    Ok(coordinator)
}

/// Checks that there is no gap between a snapshot and its log.
fn check_contiguous(log: &Log, snapshot: Offset) -> Result<(), LoadError> {
    let positions = log.positions();
    let (start, end) = (positions.start, positions.end);
    if (start..=end).contains(&snapshot) {
        return Ok(());
    }
    Err(LoadError::Gap {
        snapshot,
        start,
        end,
    })
}

/// Appends a state as records, and waits until they are committed.
async fn append(partition: &Partition, persistent: &PersistentState) -> Result<(), LoadError> {
    let mut pending: Vec<RecordBytes> = Vec::new();
    let mut size = 0;
    let mut records = persistent
        .records()
        .map(|record| record.encode())
        .peekable();
    while let Some(record) = records.next() {
        size += record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        pending.push(record);
        if size >= BATCH_SIZE || records.peek().is_none() {
            append_batch(partition, &pending).await?;
            pending.clear();
            size = 0;
            runtime::yield_if_due().await;
        }
    }
    let log = partition.log();
    let committed = log.committed_to(log.positions().end).await;
    committed.map_err(|why| AppendRejection::from(AppendError::from(why)).into())
}

async fn append_batch(partition: &Partition, pending: &[RecordBytes]) -> Result<(), LoadError> {
    let limiter = LogRateLimiter::default();
    loop {
        let now = runtime::wall_clock();
        match partition
            .append(&batch(pending, None, now)?, now, FirstSequence::Any)
            .await
        {
            Ok(_) => return Ok(()),
            Err(error) if !partition.is_online() => return Err(error.into()),
            Err(error) => wait(partition, &limiter, &error).await,
        }
    }
}

async fn remove_snapshot(partition: &Partition) -> Result<(), LoadError> {
    let limiter = LogRateLimiter::default();
    loop {
        match partition.log().remove_legacy_state().await {
            Ok(()) => return Ok(()),
            Err(error) if !partition.is_online() => return Err(error.into()),
            Err(error) => wait(partition, &limiter, &error).await,
        }
    }
}

/// Logs why the migration is blocked, with rate limiting, and sleeps until the next attempt.
async fn wait(partition: &Partition, limiter: &LogRateLimiter, reason: &dyn std::error::Error) {
    if limiter.is_due() {
        let (partition, reason) = (partition.id(), with_causes(reason));
        tracing::warn!(%partition, reason, "the consumer groups of this partition wait for their snapshot to move into the log");
    }
    runtime::sleep(RETRY_INTERVAL).await;
}

/// Applies all records from `from` to the log end offset.
async fn replay(log: &Log, coordinator: &mut Coordinator, from: Offset) -> Result<(), ReplayError> {
    let apply = |entry: Entry<'_>| {
        match entry {
            Entry::Control(_, Some(it)) => {
                coordinator.end_transaction(it.producer, it.result);
            }
            Entry::Control(_, None) => {}
            Entry::Record(header, found) => {
                let decoded = Record::decode(found.key, found.value);
                let decoded = decoded.map_err(|it| ReplayError::Record(found.offset, it.into()))?;
                let is_transactional = header.attributes().is_transactional();
                match (decoded, header.producer_id().filter(|_| is_transactional)) {
                    (Some(record), Some(producer)) => coordinator.apply_pending(producer, record),
                    (Some(record), None) => coordinator.apply(record),
                    (None, _) => {}
                }
            }
        }
        Ok(())
    };
    coordinators::replay(log, from, apply).await
}

/// Encodes records as one batch, which belongs to the transaction of `producer` if there is one.
pub(super) fn batch(
    records: &[RecordBytes],
    producer: Option<coordinator::Producer>,
    now: TimestampMs,
) -> Result<Bytes, BuildError> {
    let producer = producer.map(|it| record::Producer {
        id: it.id,
        epoch: it.epoch,
        base_sequence: Sequence::ZERO,
    });
    let records = records.iter().map(|it| (&it.key[..], it.value.as_deref()));
    coordinators::batch(records, producer, now)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::path::Path;
    use std::rc::Rc;

    use config::{NodeConfig, OFFSETS_TOPIC, TopicConfig};
    use controller::Image;
    use controller::image::{self, Configs, PartitionEpoch, Replica, ReplicaState, Topic};
    use coordinator::record::CommittedOffset;
    use runtime::sim::{Crash, NodeHandle, Simulation};
    use runtime::{BlockingWork, Mesh};
    use storage::{DataDir, KnownLogs, LogId, OpenLog, ShardStore, StoreOptions, replay_journals};
    use types::{
        ByteCount, Incarnation, LeaderEpoch, NodeId, PartitionIndex, ShardId, TopicId,
        TopicPartition,
    };

    use super::*;

    /// A snapshot that ends at offset 17.
    const SNAPSHOT: &[u8] =
        include_bytes!("../../../../replication/coordinator/tests/golden/state.v1.snapshot");

    /// The number of points during an upgrade at which a power failure is injected.
    const CRASH_POINTS: u32 = 40;

    struct Node {
        _dir: DataDir,
        _store: ShardStore,
        partition: Partition,
    }

    /// The metadata of a partition in a single-node cluster.
    fn sole_replica() -> image::Partition {
        image::Partition {
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: PartitionEpoch(0),
            unclean_epoch: None,
            replicas: vec![Replica {
                node: NodeId(1),
                incarnation: Incarnation(1),
                state: ReplicaState::InSync,
                is_offline: false,
                reassignment: None,
            }],
        }
    }

    async fn open() -> Node {
        let id = LogId {
            partition: TopicPartition {
                topic: TopicId([7; 16]),
                partition: PartitionIndex::new(0).unwrap(),
            },
            incarnation: Incarnation(1),
        };
        let topic = Topic {
            id: id.partition.topic,
            name: OFFSETS_TOPIC.parse().unwrap(),
            created_at: TimestampMs(0),
            partitions: Vec::new(),
            configs: Configs::new(),
        };
        let node = NodeConfig::parse("", &[] as &[&str]).unwrap();
        let config = Rc::new(TopicConfig::effective(&node, &Image::empty(), &topic));
        let dir = DataDir::open(Path::new("/data"), NodeId(1)).await.unwrap();
        let known = KnownLogs::new([id], vec![Incarnation(2)..Incarnation(u64::MAX)]);
        let journals = dir.read_journals().await.unwrap();
        let replayed = replay_journals(dir.layout(), &journals, &known);
        let replayed = replayed.await.unwrap();
        dir.persist_ends(&replayed).await.unwrap();
        let log = OpenLog {
            id,
            config: config.log(),
            end: replayed.end_of(id.incarnation),
        };
        let options = StoreOptions {
            journal_file_size: ByteCount::kib(256),
            journal_file_size_max: ByteCount::kib(256),
            journal_size_max: ByteCount::mib(1),
            reserve_size: ByteCount::kib(64),
            ..StoreOptions::default()
        };
        let work = BlockingWork::new();
        let store = ShardStore::open(dir.layout(), ShardId(0), options, vec![log], work.clone());
        let store = store.await.unwrap();
        dir.retire_journals(1).await.unwrap();
        let log = store.log(id.incarnation).unwrap();
        let partition = Partition::new(log, config, work);
        partition.follow(&sole_replica(), NodeId(1));
        Node {
            partition,
            _dir: dir,
            _store: store,
        }
    }

    /// Offset commits of one group, with enough metadata to fill several batches.
    fn commits(count: i32) -> Vec<Record> {
        let commit = |index| Record::Offset {
            group: "busy".parse().unwrap(),
            topic: "t".parse().unwrap(),
            partition: PartitionIndex::new(index).unwrap(),
            value: Some(CommittedOffset {
                committed_in: None,
                offset: i64::from(index),
                leader_epoch: None,
                metadata: "n".repeat(4_000).parse().unwrap(),
                committed_at: TimestampMs(1_700_000_000_000),
                expire_at: None,
                topic_id: TopicId::ZERO,
            }),
        };
        (0..count).map(commit).collect()
    }

    /// Writes a snapshot and the log after it, as release 0.1.0 did.
    async fn prepare() {
        let node = open().await;
        let log = node.partition.log();
        for (record, offset) in commits(17).iter().chain(&commits(60)).zip(1..) {
            let record = [record.encode()];
            append_batch(&node.partition, &record).await.unwrap();
            log.durable_to(log.positions().end).await.unwrap();
            if offset == 17 {
                log.delete_prefix(log.positions().end).await.unwrap();
            }
        }
        let directory = log.directory().join("logs").join(log.id().directory_name());
        runtime::create_dir_all(&directory).await.unwrap();
        let path = directory.join("state");
        runtime::write_file_durably(&path, SNAPSHOT).await.unwrap();
    }

    /// Whether a load found a partial migration, and how long the load took.
    #[derive(Clone, Copy)]
    struct Upgrade {
        was_partial: bool,
        took: Duration,
    }

    async fn upgrade() -> Upgrade {
        let node = open().await;
        let log = node.partition.log();
        let has_snapshot = log.legacy_state().await.unwrap().is_some();
        let is_begun = log.positions().end.get() > 17 + 60;
        let began = runtime::now();
        let loaded = load(&node.partition, Settings::default()).await.unwrap();
        let took = runtime::now().since(began);
        let (mut want, _) = Coordinator::from_snapshot(Settings::default(), SNAPSHOT).unwrap();
        for record in commits(60) {
            want.apply(record);
        }
        assert!(
            loaded.persistent() == want.persistent(),
            "the loaded state differs"
        );
        assert_eq!(log.legacy_state().await.unwrap(), None);
        Upgrade {
            was_partial: has_snapshot && is_begun,
            took,
        }
    }

    /// Creates a stopped node with the data of release 0.1.0.
    fn prepared(simulation: &Simulation) -> NodeHandle {
        let node = simulation.spawn_node("node", 1, |_: Mesh<(), ()>| prepare());
        simulation.join(&node);
        simulation.crash(&node, Crash::Process);
        node
    }

    /// Starts the node and waits until its coordinator is loaded.
    fn upgraded(simulation: &Simulation, node: &NodeHandle) -> Upgrade {
        let result = Rc::new(Cell::new(None));
        let sink = Rc::clone(&result);
        simulation.restart(node, move |_: Mesh<(), ()>| {
            let sink = Rc::clone(&sink);
            async move { sink.set(Some(upgrade().await)) }
        });
        simulation.join(node);
        simulation.crash(node, Crash::Power);
        result.get().expect("the upgrade has finished")
    }

    #[test]
    fn snapshot_migration_survives_a_power_failure_at_any_point() {
        let simulation = Simulation::new(1);
        let node = prepared(&simulation);
        let began = simulation.now();
        let took = upgraded(&simulation, &node).took;
        let load_begins = simulation.now().since(began).saturating_sub(took);
        let mut interrupted = 0;
        for point in 0..CRASH_POINTS {
            let simulation = Simulation::new(1);
            let node = prepared(&simulation);
            simulation.restart(&node, |_: Mesh<(), ()>| async {
                upgrade().await;
            });
            simulation.run_for(load_begins + took * point / CRASH_POINTS);
            simulation.crash(&node, Crash::Power);
            interrupted += u32::from(upgraded(&simulation, &node).was_partial);
            assert!(!upgraded(&simulation, &node).was_partial);
        }
        assert!(interrupted > 0, "no crash interrupted a migration");
    }
}
