//! Requests to transaction coordinators, for the blocking producer and admin client.

use std::time::Duration;

use types::{ErrorCode, NodeId, ProducerEpoch, ProducerId, TransactionResult};
use wire::Call;
use wire::messages::find_coordinator::KEY_TRANSACTION;
use wire::messages::{
    add_partitions_to_txn, describe_producers, describe_transactions, end_txn, init_producer_id,
    list_transactions, write_txn_markers,
};

use super::admin::Admin;
use super::cluster::{Cluster, Peer};
use super::retries::Retries;
use crate::admin::{self, PartitionKey, by_topic, milliseconds};
use crate::error::{BrokerError, Error};
use crate::producer::TransactionProtocol;

/// The settings of a transactional producer.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    /// The transactional ID. A new producer fences any earlier one with the same ID.
    pub id: String,
    /// The time after which the coordinator aborts a transaction.
    pub timeout: Duration,
    /// The protocol to use if the cluster supports it.
    pub protocol_max: TransactionProtocol,
}

/// The coordinator of one transactional ID.
#[derive(Debug)]
pub(super) struct Coordinator {
    id: String,
    node: Option<NodeId>,
}

impl Coordinator {
    fn of(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            node: None,
        }
    }

    /// Sends a request until it succeeds, fails permanently or `coordinator_timeout` expires. All
    /// of these requests are safe to repeat after a broken connection.
    fn call<C: Call, T>(
        &mut self,
        cluster: &mut Cluster,
        (request, version_max): (&C, i16),
        read: impl Fn(C::Response) -> Result<T, BrokerError>,
    ) -> Result<T, Error> {
        let subject = format!("transactional ID {}", self.id.escape_debug());
        retry(cluster, |cluster| {
            let refused = |refusal| Error::refused(&subject, refusal);
            let node = match self.node.take() {
                Some(node) => node,
                None => cluster
                    .find_coordinator(KEY_TRANSACTION, &self.id)?
                    .map_err(refused)?,
            };
            let response = cluster.call_at_most(Peer::Node(node), request, version_max)?;
            let result = read(response).map_err(refused)?;
            self.node = Some(node);
            Ok(result)
        })
    }

    /// Fences earlier epochs and aborts their transaction. With `current`, this fails if another
    /// producer has taken over the ID.
    fn init(
        &mut self,
        cluster: &mut Cluster,
        timeout: Duration,
        current: Option<(ProducerId, ProducerEpoch)>,
    ) -> Result<(ProducerId, ProducerEpoch), Error> {
        let request = init_producer_id::Request {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: milliseconds(timeout),
            producer_id: current.map_or(-1, |it| it.0.0),
            producer_epoch: current.map_or(-1, |it| it.1.0),
        };
        self.call(cluster, (&request, i16::MAX), |response| {
            BrokerError::check(response.error_code, None)?;
            Ok((
                ProducerId(response.producer_id),
                ProducerEpoch(response.producer_epoch),
            ))
        })
    }
}

/// Repeats `attempt` after retriable errors and broken connections, for `coordinator_timeout`.
fn retry<T>(
    cluster: &mut Cluster,
    mut attempt: impl FnMut(&mut Cluster) -> Result<T, Error>,
) -> Result<T, Error> {
    let deadline = cluster.now().after(cluster.options().coordinator_timeout);
    let is_retriable = |error: &Error| match error {
        Error::Refused { refusal, .. } => refusal.is_retriable(),
        Error::Broken { .. } | Error::TimedOut { .. } => true,
        other => other.is_node_unreachable(),
    };
    loop {
        // Each attempt looks for its node again, so it must not wait for the one that it has lost.
        match cluster.with_retries(Retries::Never, &mut attempt) {
            Err(error) if is_retriable(&error) && cluster.now() < deadline => cluster.pause(),
            done => return done,
        }
    }
}

/// A producer's session with its coordinator.
#[derive(Debug)]
pub(super) struct TransactionSession {
    coordinator: Coordinator,
    timeout: Duration,
    pub(super) protocol: TransactionProtocol,
    pub(super) producer: (ProducerId, ProducerEpoch),
}

impl TransactionSession {
    pub(super) fn open(cluster: &mut Cluster, options: &TransactionOptions) -> Result<Self, Error> {
        let mut coordinator = Coordinator::of(&options.id);
        let producer = coordinator.init(cluster, options.timeout, None)?;
        // A cluster may enable the feature on its first use, so ask only now.
        let request = (&admin::describe_features(), i16::MAX);
        let features = coordinator.call(cluster, request, admin::features_described)?;
        let mut features = features.iter();
        let has_v2 = features.any(|it| it.name == "transaction.version" && it.level >= Some(2));
        Ok(Self {
            coordinator,
            timeout: options.timeout,
            protocol: if has_v2 {
                options.protocol_max
            } else {
                TransactionProtocol::V1
            },
            producer,
        })
    }

    /// Aborts the transaction and moves to a new epoch, in which sequences start again.
    pub(super) fn bump_epoch(&mut self, cluster: &mut Cluster) -> Result<(), Error> {
        self.producer = (self.coordinator).init(cluster, self.timeout, Some(self.producer))?;
        Ok(())
    }

    pub(super) fn add(
        &mut self,
        cluster: &mut Cluster,
        keys: &[PartitionKey],
    ) -> Result<(), Error> {
        let topic = |(name, partitions): (&str, Vec<i32>)| add_partitions_to_txn::Topic {
            name: name.to_owned(),
            partitions,
        };
        let request = add_partitions_to_txn::Request {
            v3_and_below_transactional_id: self.coordinator.id.clone(),
            v3_and_below_producer_id: self.producer.0.0,
            v3_and_below_producer_epoch: self.producer.1.0,
            v3_and_below_topics: by_topic(keys).into_iter().map(topic).collect(),
        };
        self.coordinator
            .call(cluster, (&request, i16::MAX), |response| {
                let topics = response.results_by_topic_v3_and_below.iter();
                let codes = topics
                    .flat_map(|it| &it.results_by_partition)
                    .map(|it| it.partition_error_code);
                let mut causes =
                    codes.filter(|&code| code != ErrorCode::OperationNotAttempted.code());
                causes.try_for_each(|code| BrokerError::check(code, None))
            })
    }

    pub(super) fn end(
        &mut self,
        cluster: &mut Cluster,
        result: TransactionResult,
    ) -> Result<(), Error> {
        let request = end_txn::Request {
            transactional_id: self.coordinator.id.clone(),
            producer_id: self.producer.0.0,
            producer_epoch: self.producer.1.0,
            committed: result == TransactionResult::Commit,
        };
        let request = (&request, self.protocol.end_version_max());
        let response = self.coordinator.call(cluster, request, |response| {
            BrokerError::check(response.error_code, None).map(|()| response)
        })?;
        if response.producer_id >= 0 {
            self.producer = (
                ProducerId(response.producer_id),
                ProducerEpoch(response.producer_epoch),
            );
        }
        Ok(())
    }
}

impl Admin<'_> {
    /// Lists the transactional IDs of all brokers that are in one of `states`, or in any state if
    /// that is empty. The result is sorted by ID.
    pub fn list_transactions(
        &mut self,
        states: &[&str],
    ) -> Result<Vec<list_transactions::Transaction>, Error> {
        let request = list_transactions::Request {
            state_filters: states.iter().map(|&state| state.to_owned()).collect(),
            ..Default::default()
        };
        retry(self.cluster, |cluster| {
            cluster.refresh(Some(&[]), false)?;
            let brokers: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
            let mut all = Vec::new();
            for node in brokers {
                let response = cluster.call(Peer::Node(node), &request)?;
                let checked = BrokerError::check(response.error_code, None);
                checked.map_err(|refusal| Error::refused(format!("node {node}"), refusal))?;
                all.extend(response.transaction_states);
            }
            all.sort_by(|one, other| one.transactional_id.cmp(&other.transactional_id));
            Ok(all)
        })
    }

    pub fn describe_transaction(
        &mut self,
        id: &str,
    ) -> Result<describe_transactions::Transaction, Error> {
        let request = describe_transactions::Request {
            transactional_ids: vec![id.to_owned()],
        };
        Coordinator::of(id).call(self.cluster, (&request, i16::MAX), |response| {
            let described = response.transaction_states.into_iter().next();
            let described = described.ok_or(ErrorCode::UnknownServerError)?;
            BrokerError::check(described.error_code, None).map(|()| described)
        })
    }

    /// Fences the producer of a transactional ID, which aborts its transaction unless that is
    /// already being committed. `timeout` becomes the ID's transaction timeout.
    pub fn fence_producer(&mut self, id: &str, timeout: Duration) -> Result<(), Error> {
        Coordinator::of(id)
            .init(self.cluster, timeout, None)
            .map(drop)
    }

    /// Lists the producers that a partition's leader has state for.
    pub fn producers(
        &mut self,
        key: &PartitionKey,
    ) -> Result<Vec<describe_producers::Producer>, Error> {
        let request = admin::describe_faults(std::slice::from_ref(key));
        call_leader(self.cluster, key, &request, |response| {
            let found = response
                .topics
                .into_iter()
                .flat_map(|it| it.partitions)
                .next();
            let found = found.ok_or(ErrorCode::UnknownServerError)?;
            BrokerError::check(found.error_code, found.error_message)?;
            Ok(found.active_producers)
        })
    }

    /// Asks a partition's leader to abort a producer's open transaction (KIP-664).
    pub fn abort_transaction(
        &mut self,
        key: &PartitionKey,
        producer: &describe_producers::Producer,
    ) -> Result<(), Error> {
        let marker = write_txn_markers::Marker {
            producer_id: producer.producer_id,
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            transaction_result: false,
            topics: vec![write_txn_markers::Topic {
                name: key.0.clone(),
                partition_indexes: vec![key.1],
            }],
            coordinator_epoch: producer.coordinator_epoch.max(0),
            transaction_version: 0,
        };
        let request = write_txn_markers::Request {
            markers: vec![marker],
        };
        call_leader(self.cluster, key, &request, |response| {
            let topics = response.markers.iter().flat_map(|it| &it.topics);
            let mut partitions = topics.flat_map(|it| &it.partitions);
            partitions.try_for_each(|it| BrokerError::check(it.error_code, None))
        })
    }
}

fn call_leader<C: Call, T>(
    cluster: &mut Cluster,
    (topic, partition): &PartitionKey,
    request: &C,
    read: impl Fn(C::Response) -> Result<T, BrokerError>,
) -> Result<T, Error> {
    let refused = |refusal| Error::refused(format!("{topic} partition {partition}"), refusal);
    let mut is_retry = false;
    retry(cluster, |cluster| {
        if std::mem::replace(&mut is_retry, true)
            || cluster.metadata().leader(topic, *partition).is_none()
        {
            cluster.refresh(Some(&[topic]), false)?;
        }
        let leader = cluster.metadata().leader(topic, *partition);
        let leader = leader.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable.into()))?;
        read(cluster.call(Peer::Node(leader), request)?).map_err(refused)
    })
}
