//! The producers of an isolation run that write to both a healthy and a hung data directory.

use std::rc::Rc;
use std::time::Duration;

use record::{BatchBuilder, Compression, NewRecord, Producer};
use transaction::TransactionalId;
use types::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{
    describe_log_dirs, end_txn, find_coordinator, init_producer_id, list_offsets, produce,
};

use crate::harness::context::{ClientContext, error_name};
use crate::harness::link::Link;
use crate::harness::settings::FIRST_DIRECTORY;
use crate::rng::Rng;

/// The last version of Produce that takes topic names. It also adds partitions to a transaction.
const PRODUCE_VERSION: i16 = 12;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time in which a healthy partition must have the marker of a commit.
const MARKER_TIME_MAX: Duration = Duration::from_secs(1);

/// The time in which a directory that has resumed must accept a batch.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(20);

pub(super) struct Writer {
    context: Rc<ClientContext>,
    rng: Rng,
    topic: &'static str,
    id: ProducerId,
    epoch: ProducerEpoch,
    transactional_id: Option<String>,
}

impl Writer {
    /// Returns an idempotent producer that no partition remembers.
    pub(super) fn forgotten(context: &Rc<ClientContext>, topic: &'static str, rng: Rng) -> Self {
        Self {
            context: Rc::clone(context),
            rng,
            topic,
            id: ProducerId(1 << 40),
            epoch: ProducerEpoch(0),
            transactional_id: None,
        }
    }

    /// Opens a transaction in these partitions. Returns `None` if the first directory has no
    /// coordinator.
    pub(super) async fn begin(mut self, partitions: i32) -> Option<Self> {
        let request = init_producer_id::Request {
            transactional_id: Some(self.healthy_id().await?),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let response = loop {
            match self.call(&request, i16::MAX).await {
                response if response.error_code == 0 => break response,
                _ => runtime::sleep(POLL_INTERVAL).await,
            }
        };
        self.id = ProducerId(response.producer_id);
        self.epoch = ProducerEpoch(response.producer_epoch);
        self.transactional_id = request.transactional_id;
        for partition in 0..partitions {
            self.store(partition, 0).await;
        }
        Some(self)
    }

    /// Returns a transactional ID whose coordinator is in the first directory.
    async fn healthy_id(&mut self) -> Option<String> {
        let find = find_coordinator::Request {
            key: "any".to_owned(),
            key_type: 1,
            ..Default::default()
        };
        while self.call(&find, 3).await.error_code != 0 {
            runtime::sleep(POLL_INTERVAL).await;
        }
        let request = describe_log_dirs::Request { topics: None };
        let directories = self.call(&request, i16::MAX).await.results;
        let first = directories
            .iter()
            .filter(|it| it.log_dir == FIRST_DIRECTORY);
        let mut topics = first.flat_map(|it| &it.topics);
        let topic = topics.find(|it| it.name == "__transaction_state")?;
        let index = topic.partitions.first()?.partition_index;
        let is_there = |name: &String| {
            let id = name.parse::<TransactionalId>();
            id.is_ok_and(|id| id.partition(2).get() == index)
        };
        (0..10).map(|number| format!("id-{number}")).find(is_there)
    }

    /// Commits the transaction. The healthy partitions must not wait for the others.
    pub(super) async fn commit(mut self, healthy: &[i32]) {
        let request = end_txn::Request {
            transactional_id: self.transactional_id.clone().unwrap_or_default(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            committed: true,
        };
        let committed = async {
            self.call(&request, i16::MAX).await;
            for &partition in healthy {
                // The transaction's batch is the second one.
                while self.last_stable(partition).await < 2 {
                    runtime::sleep(POLL_INTERVAL).await;
                }
            }
        };
        if runtime::timeout(MARKER_TIME_MAX, Box::pin(committed))
            .await
            .is_err()
        {
            let what = "the marker of a healthy partition is late";
            self.context.unexpected(what);
        }
    }

    async fn last_stable(&mut self, partition_index: i32) -> i64 {
        let request = list_offsets::Request {
            replica_id: -1,
            isolation_level: 1,
            topics: vec![list_offsets::Topic {
                name: self.topic.to_owned(),
                partitions: vec![list_offsets::Partition {
                    partition_index,
                    current_leader_epoch: -1,
                    timestamp: list_offsets::LATEST,
                }],
            }],
            ..Default::default()
        };
        self.call(&request, i16::MAX).await.topics[0].partitions[0].offset
    }

    /// Sends one batch to a hung partition and the next after `resume`. Both must then succeed when
    /// they are repeated in order.
    pub(super) async fn write_across(mut self, partition: i32, resume: impl FnOnce()) {
        self.send(partition, 100).await;
        resume();
        runtime::sleep(Duration::from_secs(1)).await;
        self.send(partition, 101).await;
        self.store(partition, 100).await;
        self.store(partition, 101).await;
    }

    /// Repeats a batch until it is stored.
    async fn store(&mut self, partition: i32, sequence: u32) {
        let deadline = runtime::now().after(RECOVERY_TIME_MAX);
        loop {
            let code = self.send(partition, sequence).await;
            if code == 0 {
                return;
            }
            let is_retriable = ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable);
            if !is_retriable || runtime::now() > deadline {
                let code = error_name(code);
                let what = format!("sequence {sequence} to partition {partition}: {code}");
                return self.context.unexpected(what);
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    async fn send(&mut self, index: i32, sequence: u32) -> i16 {
        let mut builder = BatchBuilder::new(Compression::None).with_producer(Producer {
            id: self.id,
            epoch: self.epoch,
            base_sequence: Sequence::ZERO.after(sequence),
        });
        if self.transactional_id.is_some() {
            builder = builder.transactional();
        }
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: None,
            value: Some(b"value"),
            headers: &[],
        };
        builder.push(&record).expect("the record is small");
        let records = Some(builder.build().expect("the batch has a record"));
        let request = produce::Request {
            transactional_id: self.transactional_id.clone(),
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![produce::TopicData {
                name: self.topic.to_owned(),
                partition_data: vec![produce::PartitionData { index, records }],
                ..Default::default()
            }],
        };
        let response = self.call(&request, PRODUCE_VERSION).await;
        response.responses[0].partition_responses[0].error_code
    }

    /// Uses a new connection for each request, so that only the partition's shard can relate them.
    async fn call<C: Call>(&mut self, request: &C, version_max: i16) -> C::Response {
        loop {
            let dialed = Link::dial_until_connected(&self.context, &mut self.rng, i16::MAX);
            let mut link = dialed.await;
            if let Ok(response) = link.call_at_most(&self.context, request, version_max).await {
                return response;
            }
        }
    }
}
