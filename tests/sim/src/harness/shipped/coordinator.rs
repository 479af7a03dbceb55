//! The requests that the shipped producer leaves to its owner. Each is repeated until it succeeds.

use client::admin::PartitionKey;
use client::producer::TransactionProtocol;
use types::{ErrorCode, ProducerEpoch, ProducerId, TransactionResult};
use wire::Call;
use wire::messages::{add_partitions_to_txn, end_txn, init_producer_id};

use super::state::{Caller, TOPIC};
use crate::harness::caller::Route;
use crate::harness::context::error_name;

pub(super) const TRANSACTIONAL_ID: &str = "shipped";

/// No fault and no jump of a clock lasts as long, so the coordinator aborts nothing by itself.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;

pub(super) type Identity = (ProducerId, ProducerEpoch);

impl Caller {
    pub(super) async fn allocate_producer_id(&mut self) -> Identity {
        let request = init_producer_id::Request {
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        loop {
            if let Some(it) = self
                .call_any(&request)
                .await
                .filter(|it| it.error_code == 0)
            {
                return (ProducerId(it.producer_id), ProducerEpoch(it.producer_epoch));
            }
            self.back_off().await;
        }
    }

    /// Aborts the open transaction, if there is one, and returns the next epoch.
    pub(super) async fn bump_epoch(&mut self, current: Option<Identity>) -> Identity {
        let request = init_producer_id::Request {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: current.map_or(-1, |it| it.0.0),
            producer_epoch: current.map_or(-1, |it| it.1.0),
        };
        let it = self
            .coordinate(&request, i16::MAX, |it| it.error_code)
            .await;
        (ProducerId(it.producer_id), ProducerEpoch(it.producer_epoch))
    }

    pub(super) async fn add_partitions(&mut self, identity: Identity, keys: &[PartitionKey]) {
        let request = add_partitions_to_txn::Request {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.to_owned(),
            v3_and_below_producer_id: identity.0.0,
            v3_and_below_producer_epoch: identity.1.0,
            v3_and_below_topics: vec![add_partitions_to_txn::Topic {
                name: TOPIC.to_owned(),
                partitions: keys.iter().map(|it| it.1).collect(),
            }],
        };
        let code_of = |response: &add_partitions_to_txn::Response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let results = topics.flat_map(|it| &it.results_by_partition);
            let is_cause =
                |&code: &i16| code != 0 && code != ErrorCode::OperationNotAttempted.code();
            results
                .map(|it| it.partition_error_code)
                .find(is_cause)
                .unwrap_or(0)
        };
        self.coordinate(&request, 3, code_of).await;
    }

    /// Ends a transaction, and returns the identity for the next one.
    pub(super) async fn end_transaction(
        &mut self,
        identity: Identity,
        protocol: TransactionProtocol,
        result: TransactionResult,
    ) -> Identity {
        let request = end_txn::Request {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: identity.0.0,
            producer_epoch: identity.1.0,
            committed: result == TransactionResult::Commit,
        };
        let it = (self.coordinate(&request, protocol.end_version_max(), |it| it.error_code)).await;
        if it.producer_id < 0 {
            return identity;
        }
        (ProducerId(it.producer_id), ProducerEpoch(it.producer_epoch))
    }

    /// The ID has one producer at a time, so an error at which the shipped client would give up is
    /// a violation.
    async fn coordinate<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
        code_of: impl Fn(&C::Response) -> i16,
    ) -> C::Response {
        let is_final = |it: &C::Response| {
            !ErrorCode::from_wire(code_of(it)).is_some_and(ErrorCode::is_retriable)
        };
        loop {
            let route = Route::Transactions(TRANSACTIONAL_ID.to_owned());
            let call = self.call_route(route, (request, version_max), is_final);
            if let Some(response) = Box::pin(call).await {
                if code_of(&response) != 0 {
                    let code = error_name(code_of(&response));
                    let what = format!("the shipped producer's {} has got {code}", C::KEY);
                    self.state.context.unexpected(what);
                }
                return response;
            }
            self.back_off().await;
        }
    }
}
