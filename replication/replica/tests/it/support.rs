//! Builders for partitions, logs and fetches.

use std::time::Duration;

use replica::{
    Broker, BrokerEpoch, Circumstances, Durability, Fetch, LagLimits, LeaderMarks, LogMarks,
    Partition, PartitionEpoch, PeerLatency, Replica, TierMarks,
};
use types::{Incarnation, LeaderEpoch, Monotonic, NodeId, Offset};

pub(crate) fn at(ms: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(ms))
}

pub(crate) const fn limits(time: Duration) -> LagLimits {
    let latency = Duration::from_millis(250);
    LagLimits { time, latency }
}

/// Says that nothing but its own speed explains the delay of a follower.
pub(crate) fn calm(_: NodeId) -> Circumstances {
    Circumstances::default()
}

pub(crate) fn offset(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

pub(crate) fn epoch(epoch: i32) -> LeaderEpoch {
    LeaderEpoch::new(epoch).unwrap()
}

/// Returns a broker whose epoch equals its node ID.
pub(crate) fn broker(node: i32) -> Broker {
    Broker {
        node: NodeId(node),
        epoch: BrokerEpoch(node.into()),
    }
}

/// An owned version of [`Partition`].
#[derive(Clone)]
pub(crate) struct Committed {
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) partition_epoch: i32,
    pub(crate) min_isr: usize,
    pub(crate) durability: Durability,
    pub(crate) unclean_epoch: Option<LeaderEpoch>,
    pub(crate) is_electable: bool,
    pub(crate) is_eligible: bool,
    pub(crate) tier: Option<TierMarks>,
    pub(crate) replicas: Vec<Replica>,
}

impl Committed {
    /// Creates a partition that broker 0 leads in epoch 5. It has `count` replicas, the first
    /// `in_sync` of which are in the ISR.
    pub(crate) fn new(count: i32, in_sync: i32, min_isr: usize) -> Self {
        let replica = |node| Replica {
            broker: broker(node),
            incarnation: Incarnation(0),
            is_in_sync: node < in_sync,
            may_join: true,
            is_leaving: false,
            latency: PeerLatency::default(),
        };
        Self {
            leader: 0,
            leader_epoch: 5,
            partition_epoch: 10,
            min_isr,
            durability: Durability::Synced,
            unclean_epoch: None,
            is_electable: false,
            is_eligible: false,
            tier: None,
            replicas: (0..count).map(replica).collect(),
        }
    }

    /// Changes the ISR and increments the partition epoch.
    pub(crate) fn next(&mut self, in_sync: &[i32]) -> &Self {
        self.partition_epoch += 1;
        for replica in &mut self.replicas {
            replica.is_in_sync = in_sync.contains(&replica.broker.node.0);
        }
        self
    }

    pub(crate) fn partition(&self) -> Partition<'_> {
        Partition {
            leader: Some(NodeId(self.leader)),
            leader_epoch: epoch(self.leader_epoch),
            partition_epoch: PartitionEpoch(self.partition_epoch),
            min_isr: self.min_isr,
            durability: self.durability,
            unclean_epoch: self.unclean_epoch,
            is_electable: self.is_electable,
            is_eligible: self.is_eligible,
            tier: self.tier,
            replicas: &self.replicas,
        }
    }
}

/// Returns a log with records of epoch 4 from offset 0 to `end`.
pub(crate) fn log(persisted_end: i64, end: i64) -> LogMarks {
    LogMarks {
        start: offset(0),
        end: offset(end),
        persisted_end: offset(persisted_end),
        record_epoch: (end > 0).then_some(epoch(4)),
        reached_epoch: (end > 0).then_some(epoch(4)),
        is_compacted: false,
        tombstones_removed_to: offset(0),
    }
}

/// Returns a fetch in epoch 5 from the end of [`log`].
pub(crate) fn fetch(persisted_end: i64, end: i64) -> Fetch {
    Fetch {
        number: 1,
        leader_epoch: epoch(5),
        offset: offset(end),
        last_epoch: (end > 0).then_some(epoch(4)),
        last_checksum: None,
        persisted_end: offset(persisted_end),
        log_start: offset(0),
        wants_records: true,
    }
}

/// Returns the marks of a leader whose epoch started at offset 100.
pub(crate) fn leader_marks(high_watermark: i64) -> LeaderMarks {
    LeaderMarks {
        epoch_start: offset(100),
        high_watermark: offset(high_watermark),
        log_start: offset(0),
        tombstones_removed_to: offset(0),
    }
}
