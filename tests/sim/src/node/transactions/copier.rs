//! One instance of a copier. It commits, aborts, vanishes, stalls and repeats old requests.

use client::producer::TransactionProtocol;
use record::{BatchBuilder, Compression, NewRecord, Producer};
use types::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use wire::messages::{
    add_offsets_to_txn, add_partitions_to_txn, end_txn, init_producer_id, produce,
    txn_offset_commit,
};

use super::caller::{Caller, NAMES_VERSION_MAX, Target, name};
use super::ledger::{Copied, PARTITIONS, PLAIN, Stage};
use crate::node::context::error_name;
use crate::node::link::{Link, pause};

/// The transaction timeout, in milliseconds.
pub(super) const TIMEOUT_MS: u16 = 2_000;

/// The errors that a producer gets after another instance or a timeout has fenced it.
const FENCED: [ErrorCode; 5] = [
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];

/// The reason why an instance must start again.
enum Stop {
    Vanished,
    Refused(&'static str, i16),
}

/// Runs instances one after the other, with pauses of up to `pause_max_ms`, until the run finishes.
pub(super) async fn run(mut caller: Caller, copier: u32, pause_max_ms: u64) {
    while !caller.context.is_finishing() {
        let protocol = caller
            .rng
            .pick(&[TransactionProtocol::V1, TransactionProtocol::V2]);
        let mut instance = Instance {
            caller: &mut caller,
            copier,
            protocol,
            producer: (-1, -1),
            sequence: Sequence::ZERO,
            late: None,
        };
        if let Err(Stop::Refused(api, code)) = Box::pin(instance.run()).await
            && !FENCED.iter().any(|fenced| fenced.code() == code)
        {
            caller.violation(&format!("{api} of {}: {}", name(copier), error_name(code)));
        }
        pause(&mut caller.rng, 0, pause_max_ms).await;
    }
}

struct Instance<'a> {
    caller: &'a mut Caller,
    copier: u32,
    protocol: TransactionProtocol,
    /// The producer ID and epoch.
    producer: (i64, i16),
    /// The next sequence number, which is the same in all partitions.
    sequence: Sequence,
    /// An earlier EndTxn, and an abandoned connection on which it will arrive again.
    late: Option<(Link, end_txn::Request)>,
}

impl Instance<'_> {
    async fn run(&mut self) -> Result<(), Stop> {
        let request = init_producer_id::Request {
            transactional_id: Some(name(self.copier)),
            transaction_timeout_ms: TIMEOUT_MS.into(),
            ..Default::default()
        };
        let target = Target::Transactions(self.copier);
        let response = self
            .caller
            .call(target, (&request, i16::MAX), |it| it.error_code)
            .await;
        let response = response.map_err(|code| Stop::Refused("InitProducerId", code))?;
        self.producer = (response.producer_id, response.producer_epoch);
        let mut position = self.caller.position(self.copier).await;
        while !self.caller.context.is_finishing() {
            position = Box::pin(self.transact(position)).await?;
            pause(&mut self.caller.rng, 0, 150).await;
        }
        Ok(())
    }

    /// Runs one transaction from `position`, and returns the next position.
    async fn transact(&mut self, position: u32) -> Result<u32, Stop> {
        let (copier, transaction) = (self.copier, self.caller.ledger.borrow_mut().begin());
        if self.protocol == TransactionProtocol::V1 {
            self.add().await?;
        }
        let next = position + self.caller.rng.pick(&[1, 1, 2]);
        for input in position..next {
            self.write(Copied {
                copier,
                input,
                transaction,
            })
            .await?;
            self.deliver_late().await;
        }
        self.commit_position(next).await?;
        let is_commit = match self.caller.rng.between(1, 40) {
            1 => return Err(Stop::Vanished),
            2 => {
                pause(&mut self.caller.rng, 0, u64::from(TIMEOUT_MS) * 3 / 2).await;
                true
            }
            3..=12 => false,
            _ => true,
        };
        if is_commit {
            self.caller
                .ledger
                .borrow_mut()
                .reach(transaction, Stage::CommitSent);
        }
        self.end(is_commit).await?;
        if !is_commit {
            return Ok(position);
        }
        self.caller
            .ledger
            .borrow_mut()
            .reach(transaction, Stage::CommitAcknowledged);
        Ok(next)
    }

    async fn add(&mut self) -> Result<(), Stop> {
        let topic = |(name, index): (&str, i32)| add_partitions_to_txn::Topic {
            name: name.to_owned(),
            partitions: vec![index],
        };
        let target = Target::Transactions(self.copier);
        for partition in PARTITIONS {
            let request = add_partitions_to_txn::Request {
                v3_and_below_transactional_id: name(self.copier),
                v3_and_below_producer_id: self.producer.0,
                v3_and_below_producer_epoch: self.producer.1,
                v3_and_below_topics: vec![topic(partition)],
            };
            let added = self.caller.call(target, (&request, i16::MAX), |response| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0]
                    .partition_error_code
            });
            added
                .await
                .map_err(|code| Stop::Refused("AddPartitionsToTxn", code))?;
        }
        let request = add_offsets_to_txn::Request {
            transactional_id: name(self.copier),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            group_id: name(self.copier),
        };
        let added = self
            .caller
            .call(target, (&request, i16::MAX), |it| it.error_code)
            .await;
        added
            .map(drop)
            .map_err(|code| Stop::Refused("AddOffsetsToTxn", code))
    }

    async fn write(&mut self, copy: Copied) -> Result<(), Stop> {
        let producer = Producer {
            id: ProducerId(self.producer.0),
            epoch: ProducerEpoch(self.producer.1),
            base_sequence: self.sequence,
        };
        let mut builder = BatchBuilder::new(Compression::None)
            .with_producer(producer)
            .transactional();
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: Some(&copy.key().to_be_bytes()),
            value: Some(&copy.to_bytes()),
            headers: &[],
        };
        builder.push(&record).expect("one record fits in a batch");
        let records = builder.build().ok();
        let version_max = self.protocol.produce_version_max().min(NAMES_VERSION_MAX);
        for partition in PARTITIONS {
            let request = produce::Request {
                transactional_id: Some(name(self.copier)),
                acks: -1,
                timeout_ms: 1_000,
                topic_data: vec![produce::TopicData {
                    name: partition.0.to_owned(),
                    partition_data: vec![produce::PartitionData {
                        index: partition.1,
                        records: records.clone(),
                    }],
                    ..Default::default()
                }],
            };
            let code_of =
                |it: &produce::Response| it.responses[0].partition_responses[0].error_code;
            let written =
                self.caller
                    .call(Target::Leader(partition), (&request, version_max), code_of);
            written
                .await
                .map_err(|code| Stop::Refused("Produce", code))?;
        }
        self.sequence = self.sequence.after(1);
        Ok(())
    }

    async fn commit_position(&mut self, position: u32) -> Result<(), Stop> {
        let request = txn_offset_commit::Request {
            transactional_id: name(self.copier),
            group_id: name(self.copier),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: vec![txn_offset_commit::Topic {
                name: PLAIN.to_owned(),
                partitions: vec![txn_offset_commit::Partition {
                    committed_offset: position.into(),
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        let request = (&request, self.protocol.end_version_max());
        let target = Target::Group(self.copier);
        let committed = self
            .caller
            .call(target, request, |it| it.topics[0].partitions[0].error_code);
        committed
            .await
            .map(drop)
            .map_err(|code| Stop::Refused("TxnOffsetCommit", code))
    }

    async fn end(&mut self, committed: bool) -> Result<(), Stop> {
        let request = end_txn::Request {
            transactional_id: name(self.copier),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed,
        };
        let target = Target::Transactions(self.copier);
        // Ending on a new connection is also how Flink resumes a transaction.
        let abandoned = self
            .caller
            .rng
            .percent(20)
            .then(|| self.caller.abandon(target));
        let call = (&request, self.protocol.end_version_max());
        let response = self.caller.call(target, call, |it| it.error_code).await;
        let response = response.map_err(|code| Stop::Refused("EndTxn", code))?;
        if self.protocol == TransactionProtocol::V2 {
            self.producer = (response.producer_id, response.producer_epoch);
            self.sequence = Sequence::ZERO;
        }
        self.late = abandoned.flatten().map(|link| (link, request));
        Ok(())
    }

    /// Repeats the previous transaction's EndTxn, which must not affect this one.
    async fn deliver_late(&mut self) {
        if let Some((mut link, request)) = self.late.take() {
            let version_max = self.protocol.end_version_max();
            let _any_result = link
                .call_at_most(&self.caller.context, &request, version_max)
                .await;
        }
    }
}
