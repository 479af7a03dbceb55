//! A plain, idempotent or transactional producer for the scenarios that keep their own ledger. It
//! starts over with a new ID or epoch after any error, so it needs to understand none of them.
//!
//! Each scenario adds its own methods to the writer for its type of state, which draw the records
//! and tell the ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::admin::PartitionKey;
use client::producer::TransactionProtocol;
use record::{BatchBuilder, Compression};
use types::{NodeId, ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{add_partitions_to_txn, end_txn, init_producer_id, produce};

use super::caller::{Caller, Client, NAMES_VERSION_MAX, Route};

const TRANSACTION_TIMEOUT_MS: i32 = 2_000;

/// The number of times that an idempotent producer sends a batch.
const ATTEMPTS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Idempotent,
    /// Has this transactional ID.
    Transactional(&'static str),
}

/// A partition's leader and its epoch.
pub(crate) type Leadership = (NodeId, i32);

/// What a writer needs from its scenario.
pub(crate) trait Destination: Client + Clone {
    /// What the scenario keeps for each writer.
    type Notes: Default;

    /// The share of instances that use version 1 of the transaction protocol, if any do.
    const V1_PERCENT: Option<u64>;

    /// Whether a writer waits for a leader and remembers its coordinator. Otherwise it gives up a
    /// batch without a leader at once, and looks for the coordinator before each request.
    const IS_PATIENT: bool;

    fn leader_of(&self, key: &PartitionKey) -> Option<Leadership>;
}

pub(crate) struct Writer<S: Destination> {
    pub(crate) caller: Caller<S>,
    pub(crate) acks: i16,
    pub(crate) notes: S::Notes,
    kind: Kind,
    identity: Option<(i64, i16)>,
    protocol: TransactionProtocol,
    sequences: BTreeMap<PartitionKey, Sequence>,
}

/// The success of a batch.
pub(crate) struct Acknowledgement {
    pub(crate) base_offset: i64,
    /// The leadership that was known when the last attempt was sent.
    pub(crate) leadership: Leadership,
}

impl<S: Destination> Writer<S> {
    pub(crate) fn of_kind(caller: Caller<S>, kind: Kind) -> Self {
        Self {
            caller,
            acks: -1,
            notes: S::Notes::default(),
            kind,
            identity: None,
            protocol: TransactionProtocol::V1,
            sequences: BTreeMap::new(),
        }
    }

    pub(crate) fn transactional_id(&self) -> Option<&'static str> {
        match self.kind {
            Kind::Transactional(id) => Some(id),
            Kind::Plain | Kind::Idempotent => None,
        }
    }

    /// Returns the producer ID and epoch of the current instance.
    pub(crate) fn identity(&self) -> Option<(i64, i16)> {
        self.identity
    }

    pub(crate) fn protocol(&self) -> TransactionProtocol {
        self.protocol
    }

    /// Ends the current instance, and leaves its transaction to the next.
    pub(crate) fn start_over(&mut self) {
        self.identity = None;
    }

    /// Starts an instance, unless there is one or the writer needs none.
    pub(crate) async fn prepare(&mut self) -> Option<()> {
        if self.identity.is_none() && self.kind != Kind::Plain {
            self.initialize().await?;
        }
        Some(())
    }

    /// Starts a new instance.
    pub(crate) async fn initialize(&mut self) -> Option<()> {
        let request = init_producer_id::Request {
            transactional_id: self.transactional_id().map(str::to_owned),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self
            .call_coordinator(&request, 4, |it| it.error_code == 0)
            .await?;
        self.identity = Some((response.producer_id, response.producer_epoch));
        self.protocol = match S::V1_PERCENT {
            Some(percent) if self.caller.rng.percent(percent) => TransactionProtocol::V1,
            _ => TransactionProtocol::V2,
        };
        self.sequences.clear();
        Some(())
    }

    /// Adds a partition to the transaction, if the instance's protocol requires that.
    pub(crate) async fn add_partition(&mut self, (name, index): &PartitionKey) -> Option<()> {
        if self.protocol == TransactionProtocol::V2 {
            return Some(());
        }
        let identity = self.identity?;
        let request = add_partitions_to_txn::Request {
            v3_and_below_transactional_id: self.transactional_id()?.to_owned(),
            v3_and_below_producer_id: identity.0,
            v3_and_below_producer_epoch: identity.1,
            v3_and_below_topics: vec![add_partitions_to_txn::Topic {
                name: name.clone(),
                partitions: vec![*index],
            }],
        };
        let succeeds = |response: &add_partitions_to_txn::Response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let mut results = topics.flat_map(|it| &it.results_by_partition);
            results.any(|it| it.partition_error_code == 0)
        };
        self.call_coordinator(&request, 3, succeeds).await.map(drop)
    }

    /// Returns a builder for the partition's next `count` records.
    pub(crate) fn start_batch(
        &mut self,
        key: &PartitionKey,
        count: u8,
        compression: Compression,
    ) -> BatchBuilder {
        let builder = BatchBuilder::new(compression);
        let Some((id, epoch)) = self.identity else {
            return builder;
        };
        let next = self.sequences.entry(key.clone()).or_insert(Sequence::ZERO);
        builder.with_producer(record::Producer {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
            base_sequence: std::mem::replace(next, next.after(count.into())),
        })
    }

    /// Sends a batch, repeatedly if the writer is idempotent. Returns `None` if all attempts fail.
    pub(crate) async fn produce(
        &mut self,
        key: &PartitionKey,
        batch: Bytes,
    ) -> Option<Acknowledgement> {
        let request = produce::Request {
            transactional_id: self.transactional_id().map(str::to_owned),
            acks: self.acks,
            timeout_ms: 1_000,
            topic_data: vec![produce::TopicData {
                name: key.0.clone(),
                partition_data: vec![produce::PartitionData {
                    index: key.1,
                    records: Some(batch),
                }],
                ..Default::default()
            }],
        };
        let version_max = self.protocol.produce_version_max().min(NAMES_VERSION_MAX);
        for _ in 0..self.identity.map_or(1, |_| ATTEMPTS_MAX) {
            if let Some(leadership) = self.caller.state.leader_of(key) {
                let response = self.caller.call(leadership.0, &request, version_max).await;
                let topics = response.into_iter().flat_map(|it| it.responses);
                let mut results = topics.flat_map(|it| it.partition_responses);
                if let Some(result) = results.find(|it| it.error_code == 0) {
                    return Some(Acknowledgement {
                        base_offset: result.base_offset,
                        leadership,
                    });
                }
            } else if !S::IS_PATIENT {
                break;
            }
            self.caller.back_off().await;
        }
        None
    }

    pub(crate) async fn end(&mut self, committed: bool) -> Option<()> {
        let (producer_id, producer_epoch) = self.identity?;
        let request = end_txn::Request {
            transactional_id: self.transactional_id()?.to_owned(),
            producer_id,
            producer_epoch,
            committed,
        };
        let version_max = self.protocol.end_version_max();
        let response = self
            .call_coordinator(&request, version_max, |it| it.error_code == 0)
            .await?;
        if self.protocol == TransactionProtocol::V2 {
            self.identity = Some((response.producer_id, response.producer_epoch));
            self.sequences.clear();
        }
        Some(())
    }

    /// Returns the response only if it `succeeds`. A writer without a transactional ID calls any
    /// node.
    pub(crate) async fn call_coordinator<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
        succeeds: impl FnOnce(&C::Response) -> bool,
    ) -> Option<C::Response> {
        let Some(id) = self.transactional_id() else {
            return self.caller.call_any(request).await.filter(succeeds);
        };
        let route = Route::Transactions(id.to_owned());
        if !S::IS_PATIENT {
            self.caller.forget(route.clone());
        }
        self.caller
            .call_route(route, (request, version_max), succeeds)
            .await
    }
}
