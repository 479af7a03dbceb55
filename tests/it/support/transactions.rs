//! A transactional producer that sends each request by hand, so that tests see every error code.

use std::net::SocketAddr;

use record::{BatchBuilder, Compression, NewRecord};
use types::{ErrorCode, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::Call;
use wire::messages as m;

use super::librdkafka::read_partition;
use super::{Caller, equal, such_that, wait_for};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const GROUP: &str = "billing";
const PARTITIONS_MAX: usize = 16;

/// The version of the transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    V1,
    V2,
}

pub(crate) const PROTOCOLS: [Protocol; 2] = [Protocol::V1, Protocol::V2];

#[derive(Clone, Debug)]
pub(crate) struct Producer {
    /// Every request is offered to these nodes in turn, until one is responsible for it.
    pub(crate) nodes: Vec<SocketAddr>,
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    /// The next sequence number in each of the topic's partitions.
    pub(crate) sequences: [Sequence; PARTITIONS_MAX],
}

impl Producer {
    pub(crate) fn start(nodes: &[SocketAddr], name: &str, protocol: Protocol) -> Self {
        Self::with_timeout(nodes, name, protocol, 600_000).unwrap()
    }

    pub(crate) fn with_timeout(
        nodes: &[SocketAddr],
        name: &str,
        protocol: Protocol,
        transaction_timeout_ms: i32,
    ) -> Result<Self, ErrorCode> {
        for (key, key_type) in [(name, 1), (GROUP, 0)] {
            let find = m::find_coordinator::Request {
                key: key.to_owned(),
                key_type,
                ..Default::default()
            };
            call(nodes, &find, 3, |it| it.error_code)?;
        }
        let request = m::init_producer_id::Request {
            transactional_id: Some(name.to_owned()),
            transaction_timeout_ms,
            ..Default::default()
        };
        let response = call(nodes, &request, 5, |it| it.error_code)?;
        Ok(Self {
            nodes: nodes.to_vec(),
            name: name.to_owned(),
            protocol,
            id: response.producer_id,
            epoch: response.producer_epoch,
            sequences: [Sequence::ZERO; PARTITIONS_MAX],
        })
    }

    /// Returns `first` in version 1 of the protocol, and the next version in version 2.
    fn version(&self, first: i16) -> i16 {
        first + i16::from(self.protocol == Protocol::V2)
    }

    pub(crate) fn add_request(&self, partition: u8) -> m::add_partitions_to_txn::Request {
        m::add_partitions_to_txn::Request {
            v3_and_below_transactional_id: self.name.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![m::add_partitions_to_txn::Topic {
                name: TOPIC.to_owned(),
                partitions: vec![partition.into()],
            }],
        }
    }

    /// Adds the partition if the protocol requires it, and writes one record.
    pub(crate) fn send(&mut self, partition: u8, value: &str) -> Result<(), ErrorCode> {
        if self.protocol == Protocol::V1 {
            call(&self.nodes, &self.add_request(partition), 3, |it| {
                it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })?;
        }
        self.write(partition, value)
    }

    /// Writes one record without adding its partition.
    pub(crate) fn write(&mut self, partition: u8, value: &str) -> Result<(), ErrorCode> {
        let sequence = self.sequences[usize::from(partition)];
        let request = self.write_request(partition, sequence, value);
        call(&self.nodes, &request, self.version(11), |it| {
            it.responses[0].partition_responses[0].error_code
        })?;
        self.sequences[usize::from(partition)] = sequence.after(1);
        Ok(())
    }

    pub(crate) fn write_request(
        &self,
        partition: u8,
        sequence: Sequence,
        value: &str,
    ) -> m::produce::Request {
        let producer = record::Producer {
            id: ProducerId(self.id),
            epoch: ProducerEpoch(self.epoch),
            base_sequence: sequence,
        };
        let builder = BatchBuilder::new(Compression::None);
        let mut builder = builder.with_producer(producer).transactional();
        let record = NewRecord {
            timestamp: TimestampMs(1_700_000_000_000),
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
        };
        builder.push(&record).unwrap();
        m::produce::Request {
            transactional_id: Some(self.name.clone()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![m::produce::TopicData {
                name: TOPIC.to_owned(),
                partition_data: vec![m::produce::PartitionData {
                    index: partition.into(),
                    records: Some(builder.build().unwrap()),
                }],
                ..Default::default()
            }],
        }
    }

    /// Commits the group's offset of partition 0 in the transaction.
    pub(crate) fn send_offset(&self, committed_offset: i64) -> Result<(), ErrorCode> {
        if self.protocol == Protocol::V1 {
            let request = m::add_offsets_to_txn::Request {
                transactional_id: self.name.clone(),
                producer_id: self.id,
                producer_epoch: self.epoch,
                group_id: GROUP.to_owned(),
            };
            call(&self.nodes, &request, 4, |it| it.error_code)?;
        }
        let request = m::txn_offset_commit::Request {
            transactional_id: self.name.clone(),
            group_id: GROUP.to_owned(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![m::txn_offset_commit::Topic {
                name: TOPIC.to_owned(),
                partitions: vec![m::txn_offset_commit::Partition {
                    committed_offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |it: &m::txn_offset_commit::Response| it.topics[0].partitions[0].error_code;
        call(&self.nodes, &request, self.version(4), code).map(drop)
    }

    pub(crate) fn end_request(&self, committed: bool) -> m::end_txn::Request {
        m::end_txn::Request {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    pub(crate) fn commit(&mut self) -> Result<(), ErrorCode> {
        self.end(true)
    }

    pub(crate) fn abort(&mut self) -> Result<(), ErrorCode> {
        self.end(false)
    }

    fn end(&mut self, committed: bool) -> Result<(), ErrorCode> {
        let request = self.end_request(committed);
        let response = call(&self.nodes, &request, self.version(4), |it| it.error_code)?;
        if self.protocol == Protocol::V2 {
            (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
            self.sequences = [Sequence::ZERO; PARTITIONS_MAX];
        }
        Ok(())
    }

    pub(crate) fn describe(&self) -> m::describe_transactions::Transaction {
        let request = m::describe_transactions::Request {
            transactional_ids: vec![self.name.clone()],
        };
        let described = call(&self.nodes, &request, 0, |it| {
            it.transaction_states[0].error_code
        });
        described.unwrap().transaction_states.remove(0)
    }

    pub(crate) fn await_state(&self, state: &str) {
        wait_for("a state of the transaction", || {
            equal(&self.describe().transaction_state, state)
        });
    }

    /// Returns the group's offset, or the error that a consumer gets while it is pending.
    pub(crate) fn stable_offset(&self) -> Result<i64, ErrorCode> {
        let request = m::offset_fetch::Request {
            group_id: GROUP.to_owned(),
            topics: Some(vec![m::offset_fetch::Topic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![0],
            }]),
            require_stable: true,
            ..Default::default()
        };
        let response = call(&self.nodes, &request, 7, |it| it.error_code)?;
        let partition = &response.topics[0].partitions[0];
        check(partition.error_code).map(|()| partition.committed_offset)
    }

    /// Returns the last stable offset and the high watermark of a partition.
    pub(crate) fn ends(&self, partition: u8) -> [i64; 2] {
        [1, 0].map(|isolation_level| {
            let request = m::list_offsets::Request {
                replica_id: -1,
                isolation_level,
                topics: vec![m::list_offsets::Topic {
                    name: TOPIC.to_owned(),
                    partitions: vec![m::list_offsets::Partition {
                        partition_index: partition.into(),
                        timestamp: m::list_offsets::LATEST,
                        ..Default::default()
                    }],
                }],
                ..Default::default()
            };
            let listed = call(&self.nodes, &request, 7, |it| {
                it.topics[0].partitions[0].error_code
            });
            listed.unwrap().topics[0].partitions[0].offset
        })
    }

    /// Returns what librdkafka reads from a partition with `read_committed`, which is its default.
    pub(crate) fn visible(&self, partition: u8) -> Vec<String> {
        let nodes: Vec<String> = self.nodes.iter().map(SocketAddr::to_string).collect();
        let read = read_partition(&nodes.join(","), TOPIC, partition.into());
        let values = read.into_iter().map(|it| String::from_utf8(it.value));
        values.collect::<Result<_, _>>().unwrap()
    }

    /// Like [`Self::visible`], once the partition has no open transaction.
    pub(crate) fn settled(&self, partition: u8) -> Vec<String> {
        wait_for("the transactions to end", || {
            such_that(self.ends(partition), |[stable, end]| stable == end)
        });
        self.visible(partition)
    }
}

/// Sends a request to one node after the other, until its error code is not retriable.
pub(crate) fn call<C: Call>(
    nodes: &[SocketAddr],
    request: &C,
    version: i16,
    code_of: impl Fn(&C::Response) -> i16,
) -> Result<C::Response, ErrorCode> {
    let mut nodes = nodes.iter().cycle();
    wait_for(&format!("a node to accept {}", C::KEY), || {
        let caller = Caller::try_new(*nodes.next().unwrap(), "producer");
        let response = caller.and_then(|mut it| it.try_call(request, version));
        let response = response.ok_or("no response")?;
        match check(code_of(&response)) {
            // Clients retry this code, but a transaction must never cause it.
            Err(ErrorCode::ConcurrentTransactions) => Ok(Err(ErrorCode::ConcurrentTransactions)),
            Err(code) if code.is_retriable() => Err(format!("{code:?}")),
            result => Ok(result.map(|()| response)),
        }
    })
}

pub(crate) fn check(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_wire(code).unwrap() {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}
