//! Generates the requests of transactional producers, in both versions of the protocol.

use wire::api::ApiKey;
use wire::messages::list_offsets::LATEST;

use super::state::Generator;
use crate::script::{ADMIN_CONNECTION, Nodes, RUN};
use crate::transactional;
use crate::tree::{ResponseRef, Tree, body};

/// A producer ID that no broker allocates.
pub(super) const UNKNOWN_PRODUCER: i64 = 6_000_000_000;

/// A producer whose transactional ID is also the name of its topic and its group.
#[derive(Clone)]
struct Producer {
    name: String,
    is_version_2: bool,
    topic_id: Tree,
    /// The step whose response has the current producer ID and epoch.
    named_by: usize,
    sequence: u32,
}

impl Producer {
    fn current(&self) -> (Tree, Tree) {
        let field = |path: &str| {
            ResponseRef {
                step: self.named_by,
                path: path.to_owned(),
            }
            .into()
        };
        (field("producer_id"), field("producer_epoch"))
    }

    /// Returns an identity with the wrong producer ID, and one with the wrong epoch.
    fn impostors(&self) -> [(Tree, Tree); 2] {
        [
            (UNKNOWN_PRODUCER.into(), 0.into()),
            (self.current().0, 99.into()),
        ]
    }

    /// Returns an API's versions in this protocol, given its first and its last in version 1.
    fn versions(&self, (first, last): (i16, i16)) -> (i16, i16) {
        if self.is_version_2 {
            (last + 1, last + 1)
        } else {
            (first, last)
        }
    }
}

impl Generator {
    /// Adds the life of a new transactional ID, with invalid requests in between.
    pub(super) fn transaction_step(&mut self) {
        let name = format!("{RUN}-transactions-{}", self.fresh());
        let step = self
            .create_by_ids(body! { name: name.clone(), num_partitions: 1, replication_factor: 1 });
        let path = "topics.0.topic_id".to_owned();
        self.others.push(name.clone());
        let timeout_ms = self.rng.choose(&[0, -1, i32::MAX]);
        self.init_transactions(&name, timeout_ms);
        let mut producer = Producer {
            named_by: self.init_transactions(&name, 600_000),
            name,
            is_version_2: self.rng.once_in(2),
            topic_id: ResponseRef { step, path }.into(),
            sequence: 0,
        };
        self.end_transaction(&producer, producer.current(), true);
        for _ in 0..self.rng.choose(&[1, 2]) {
            self.write_transaction(&mut producer);
            self.observe(&producer);
            self.conclude(&mut producer);
            self.observe(&producer);
        }
        self.abort_as_operator(&mut producer);
        // Only Kafka keeps a group whose offsets were all aborted.
        let partitions = vec![body! { partition_index: 0, committed_offset: 0 }];
        let topics = vec![body! { name: producer.name.clone(), partitions: partitions }];
        let body = body! { group_id: producer.name.clone(), topics: topics };
        self.send_within(ADMIN_CONNECTION, ApiKey::OffsetCommit, (2, 9), body);
        self.send_admin(
            ApiKey::DeleteGroups,
            body! { groups_names: vec![producer.name] },
        );
    }

    fn init_transactions(&mut self, name: &str, timeout_ms: i32) -> usize {
        let body = body! { transactional_id: name, transaction_timeout_ms: timeout_ms };
        self.send_admin(ApiKey::InitProducerId, body)
    }

    fn write_transaction(&mut self, producer: &mut Producer) {
        let impostor = self.rng.choose(&producer.impostors());
        if !producer.is_version_2 {
            self.produce_transactional(producer);
            self.add_partitions(producer, producer.current(), vec![0, 7]);
            for identity in [impostor.clone(), producer.current()] {
                self.add_partitions(producer, identity.clone(), vec![0]);
                let body = body! {
                    transactional_id: producer.name.clone(), group_id: producer.name.clone(),
                    producer_id: identity.0, producer_epoch: identity.1,
                };
                self.send_admin(ApiKey::AddOffsetsToTxn, body);
            }
        }
        self.produce_transactional(producer);
        producer.sequence += 1;
        for (id, epoch) in [impostor, producer.current()] {
            let offset = i64::try_from(self.fresh()).unwrap_or(0);
            let partition = |index| body! { partition_index: index, committed_offset: offset };
            let partitions = vec![partition(0), partition(7)];
            let topic = body! {
                name: producer.name.clone(), topic_id: producer.topic_id.clone(),
                partitions: partitions,
            };
            let body = body! {
                transactional_id: producer.name.clone(), group_id: producer.name.clone(),
                producer_id: id, producer_epoch: epoch, topics: vec![topic],
            };
            let versions = if producer.is_version_2 {
                (5, 6)
            } else {
                (0, 4)
            };
            self.send_within(ADMIN_CONNECTION, ApiKey::TxnOffsetCommit, versions, body);
        }
    }

    fn add_partitions(
        &mut self,
        producer: &Producer,
        (id, epoch): (Tree, Tree),
        indexes: Vec<i32>,
    ) {
        let body = body! {
            v3_and_below_transactional_id: producer.name.clone(),
            v3_and_below_producer_id: id, v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: vec![body! { name: producer.name.clone(), partitions: indexes }],
        };
        self.send_admin(ApiKey::AddPartitionsToTxn, body);
    }

    fn produce_transactional(&mut self, producer: &Producer) {
        let records = transactional::placeholder(producer.named_by, producer.sequence);
        let partitions = vec![body! { index: 0, records: records }];
        let body = body! {
            transactional_id: producer.name.clone(), acks: -1, timeout_ms: 20_000,
            topic_data: vec![body! { name: producer.name.clone(), partition_data: partitions }],
        };
        self.send_within(
            ADMIN_CONNECTION,
            ApiKey::Produce,
            producer.versions((3, 11)),
            body,
        );
    }

    /// Commits, aborts or starts a new instance, and then sends requests that come too late.
    fn conclude(&mut self, producer: &mut Producer) {
        let (identity, commits) = (producer.current(), self.rng.once_in(2));
        let impostor = self.rng.choose(&producer.impostors());
        self.end_transaction(producer, impostor, commits);
        if self.rng.once_in(3) {
            producer.named_by = self.init_transactions(&producer.name, 600_000);
            producer.sequence = 0;
            self.end_transaction(producer, identity, commits);
            return;
        }
        let ended = self.end_transaction(producer, identity.clone(), commits);
        self.end_transaction(producer, identity.clone(), commits);
        self.end_transaction(producer, identity, !commits);
        if producer.is_version_2 {
            (producer.named_by, producer.sequence) = (ended, 0);
        }
    }

    fn end_transaction(
        &mut self,
        producer: &Producer,
        (id, epoch): (Tree, Tree),
        commits: bool,
    ) -> usize {
        let body = body! {
            transactional_id: producer.name.clone(), producer_id: id, producer_epoch: epoch,
            committed: commits,
        };
        self.send_within(
            ADMIN_CONNECTION,
            ApiKey::EndTxn,
            producer.versions((0, 4)),
            body,
        )
    }

    /// Asks what consumers and operators see.
    fn observe(&mut self, producer: &Producer) {
        let name = || producer.name.clone();
        self.send_admin(
            ApiKey::DescribeTransactions,
            body! { transactional_ids: vec![name()] },
        );
        let partitions = vec![body! { partition: 0, partition_max_bytes: 100_000 }];
        let topics = vec![body! { topic: name(), partitions: partitions }];
        let body = body! { isolation_level: 1_i8, topics: topics };
        self.send_within(ADMIN_CONNECTION, ApiKey::Fetch, (4, 10), body);
        let partitions = vec![body! { partition_index: 0, timestamp: LATEST }];
        let topics = vec![body! { name: name(), partitions: partitions }];
        let body = body! { replica_id: -1, isolation_level: 1_i8, topics: topics };
        self.send_within(ADMIN_CONNECTION, ApiKey::ListOffsets, (2, 9), body);
        let topics = vec![body! { name: name(), partition_indexes: vec![0] }];
        // In a cluster, the coordinator epoch depends on how the coordinator was moved to node 1.
        if self.nodes == Nodes::One {
            self.send_admin(ApiKey::DescribeProducers, body! { topics: topics.clone() });
        }
        let body = body! { group_id: name(), topics: topics, require_stable: true };
        self.send_within(ADMIN_CONNECTION, ApiKey::OffsetFetch, (7, 7), body);
    }

    /// Aborts a transaction with WriteTxnMarkers. Kafka's coordinator does not learn of that, so a
    /// new instance follows.
    fn abort_as_operator(&mut self, producer: &mut Producer) {
        if !producer.is_version_2 {
            self.add_partitions(producer, producer.current(), vec![0]);
        }
        self.produce_transactional(producer);
        let indexes = if self.nodes == Nodes::One {
            vec![0, 7]
        } else {
            vec![7]
        };
        let (id, epoch) = producer.current();
        let topics = vec![body! { name: producer.name.clone(), partition_indexes: indexes }];
        let marker = body! { producer_id: id, producer_epoch: epoch, topics: topics };
        self.send_admin(ApiKey::WriteTxnMarkers, body! { markers: vec![marker] });
        producer.named_by = self.init_transactions(&producer.name, 600_000);
    }
}
