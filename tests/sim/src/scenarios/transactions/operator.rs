//! Creates the topics, and makes leaders and coordinators forget producers: it deletes records and
//! topics, and moves partitions to new replicas.

use std::collections::BTreeSet;

use types::TopicId;
use wire::messages::{
    alter_partition_reassignments as reassign, create_topics, delete_records, delete_topics,
    elect_leaders, list_offsets,
};

use super::caller::{Caller, Target};
use super::periods::Cause;
use super::plan::Action;
use super::reader;
use super::topics::{
    self, COMPACTED, COMPACTED_JOBS, LOSSY_JOBS, PLAIN, PURGED, Partition, RECREATED, SOLE_JOBS,
};
use crate::harness::link::pause;

const TRANSACTIONS: &str = "__transaction_state";
const OFFSETS: &str = "__consumer_offsets";

/// The number of times that the operator looks whether a reassignment has finished.
const POLLS_MAX: usize = 50;

pub(crate) struct Operator {
    caller: Caller,
    /// The IDs of all topics that it has created. The last one of [`RECREATED`] is `recreated`.
    created: BTreeSet<TopicId>,
    recreated: TopicId,
}

impl Operator {
    pub(crate) fn new(caller: Caller) -> Self {
        Self {
            caller,
            created: BTreeSet::new(),
            recreated: TopicId::ZERO,
        }
    }

    /// Creates a topic, however long that takes, and returns its ID.
    pub(crate) async fn create(&mut self, topic: &'static str) -> TopicId {
        let create = self.create_request(topic);
        let delete = delete_topics::Request {
            // By ID, so that a delayed request does not delete the successor.
            topics: vec![delete_topics::Topic {
                name: None,
                topic_id: self.recreated,
            }],
            topic_names: Vec::new(),
            timeout_ms: 1_000,
        };
        if topic == RECREATED {
            self.caller.state.doomed.borrow_mut().push(self.recreated);
        }
        loop {
            if topic == RECREATED && !self.recreated.is_zero() {
                self.caller.call_any(&delete).await;
                let gap_max_ms = self.caller.rng.pick(&[0, 50]);
                pause(&mut self.caller.rng, 0, gap_max_ms).await;
            }
            self.caller.call_any(&create).await;
            if let Some(found) = self.caller.describe_topic(topic).await
                && self.created.insert(found.topic_id)
            {
                if topic == RECREATED {
                    self.recreated = found.topic_id;
                }
                return found.topic_id;
            }
            pause(&mut self.caller.rng, 5, 100).await;
        }
    }

    fn create_request(&mut self, topic: &str) -> create_topics::Request {
        let rng = &mut self.caller.rng;
        let mut configs = match topic {
            PLAIN => vec![
                ("segment.ms", rng.pick(&["100", "1000", "600000"])),
                ("durability", rng.pick(&["group", "group", "os"])),
            ],
            COMPACTED | COMPACTED_JOBS => vec![
                ("segment.ms", "100"),
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0.01"),
                ("delete.retention.ms", rng.pick(&["0", "500"])),
            ],
            PURGED => vec![
                ("segment.ms", rng.pick(&["100", "1000"])),
                ("retention.ms", rng.pick(&["200", "-1"])),
            ],
            SOLE_JOBS | LOSSY_JOBS => vec![("durability", "os")],
            _ => Vec::new(),
        };
        if self.caller.state.plan.is_tiered(topic) {
            configs.push(("remote.storage.enable", "true"));
            configs.push(("local.retention.ms", rng.pick(&["1", "1", "200"])));
            if configs.iter().all(|it| it.0 != "segment.ms") {
                configs.push(("segment.ms", "100"));
            }
        }
        let config = |(name, value): (&str, &str)| create_topics::Config {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let node = self.caller.state.plan.sole_node();
        let node = topics::is_unreplicated(topic).then_some(node);
        let assign = |node| create_topics::Assignment {
            partition_index: 0,
            broker_ids: vec![node],
        };
        create_topics::Request {
            topics: vec![create_topics::Topic {
                name: topic.to_owned(),
                num_partitions: node.map_or_else(|| topics::partition_count(topic), |_| -1),
                replication_factor: -1,
                assignments: node.map(assign).into_iter().collect(),
                configs: configs.into_iter().map(config).collect(),
            }],
            timeout_ms: 1_000,
            validate_only: false,
        }
    }

    /// Takes the plan's actions at random times until the run finishes.
    pub(crate) async fn run(mut self) {
        let shared = self.caller.state.clone();
        let pause_max_ms = self.caller.rng.pick(&[500, 2_500]);
        while !shared.plan.actions.is_empty() {
            pause(&mut self.caller.rng, 1, pause_max_ms).await;
            if self.caller.is_finishing() {
                return;
            }
            let action = self.caller.rng.pick(&shared.plan.actions);
            if action == Action::DeleteRecords || shared.holds_replicas.get() {
                self.delete_records().await;
                continue;
            }
            self.caller.trace(format_args!("{action:?}"));
            shared
                .faults
                .borrow_mut()
                .begin(Cause::Move, runtime::now());
            Box::pin(self.change_replicas(action)).await;
            shared.faults.borrow_mut().end(Cause::Move, runtime::now());
        }
    }

    async fn change_replicas(&mut self, action: Action) {
        if action == Action::Recreate {
            self.create(RECREATED).await;
        } else if action == Action::MovePartition {
            let mut movable = self.caller.state.plan.all_topics();
            movable.retain(|it| !topics::is_unreplicated(it));
            let partitions: Vec<_> = movable.into_iter().flat_map(topics::partitions).collect();
            let partition = self.caller.rng.pick(&partitions);
            self.move_to_new_leader(partition).await;
        } else if action == Action::Drain {
            let partition = self.delete_records().await;
            self.move_to_new_leader(partition).await;
            self.move_coordinators(TRANSACTIONS).await;
        } else {
            let topic = self.caller.rng.pick(&[TRANSACTIONS, TRANSACTIONS, OFFSETS]);
            self.move_coordinators(topic).await;
        }
    }

    /// Deletes the records of a partition, mostly up to the last stable offset as Kafka Streams
    /// does, and otherwise including those of open transactions.
    async fn delete_records(&mut self) -> Partition {
        let all: Vec<Partition> = topics::partitions(PURGED).collect();
        let partition = self.caller.rng.pick(&all);
        let target = Target::Leader(partition);
        self.caller.forget(target);
        let mut offset = -1;
        if self.caller.rng.percent(75) {
            offset = reader::list_offset(&mut self.caller, partition, list_offsets::LATEST)
                .await
                .unwrap_or(0);
        }
        let request = delete_records::Request {
            topics: vec![delete_records::Topic {
                name: PURGED.to_owned(),
                partitions: vec![delete_records::Partition {
                    partition_index: partition.1,
                    offset,
                }],
            }],
            timeout_ms: 200,
        };
        self.caller.trace(format_args!(
            "DeleteRecords of {partition:?} below {offset}"
        ));
        {
            let mut ledger = self.caller.state.ledger.borrow_mut();
            let highest = ledger.deletions.entry(partition).or_default();
            // Without an offset, the request deletes up to a high watermark that is not known here.
            *highest = if offset < 0 {
                i64::MAX
            } else {
                offset.max(*highest)
            };
        }
        let _any_result = self.caller.call_once(target, &request, i16::MAX).await;
        partition
    }

    /// Replaces a replica, and makes the new one the leader.
    async fn move_to_new_leader(&mut self, partition: Partition) -> Option<()> {
        let current = self.caller.describe(partition).await?.replica_nodes;
        let mut others = self.caller.all_nodes();
        others.retain(|it| !current.contains(it));
        let kept = self.caller.rng.pick(&current);
        let new = others
            .first()
            .or_else(|| current.iter().find(|&&it| it != kept));
        self.reassign(partition, vec![*new?, kept]).await
    }

    /// Changes the leaders of an internal topic, which has a replica on every node.
    async fn move_coordinators(&mut self, topic: &'static str) -> Option<()> {
        for partition in self.caller.describe_topic(topic).await?.partitions {
            let mut replicas = self.caller.all_nodes();
            let first = self.caller.rng.index(replicas.len());
            replicas.rotate_left(first);
            self.reassign((topic, partition.partition_index), replicas)
                .await;
        }
        Some(())
    }

    /// Reassigns a partition and elects its first replica. A fault can make either fail.
    async fn reassign(&mut self, partition: Partition, replicas: Vec<i32>) -> Option<()> {
        self.caller
            .trace(format_args!("{partition:?} moves to {replicas:?}"));
        let request = reassign::Request {
            topics: vec![reassign::Topic {
                name: partition.0.to_owned(),
                partitions: vec![reassign::Partition {
                    partition_index: partition.1,
                    replicas: Some(replicas.clone()),
                }],
            }],
            timeout_ms: 1_000,
            ..reassign::Request::default()
        };
        self.caller.call_any(&request).await?;
        let (is_tiered, mut polls) = (self.caller.state.plan.is_tiered(partition.0), 0);
        while polls < POLLS_MAX {
            let current = self.caller.describe(partition).await?.replica_nodes;
            if current == replicas {
                break;
            }
            // A new replica waits for the store, however long that is unavailable.
            polls += usize::from(!is_tiered || current.len() <= replicas.len());
            pause(&mut self.caller.rng, 5, 20).await;
        }
        let elect = elect_leaders::Request {
            election_type: 0,
            topic_partitions: Some(vec![elect_leaders::Topic {
                topic: partition.0.to_owned(),
                partitions: vec![partition.1],
            }]),
            timeout_ms: 1_000,
        };
        self.caller.call_any(&elect).await.map(drop)
    }
}
