//! DescribeTransactions (65) and ListTransactions (66), for a broker that has no transactions.

use std::collections::BTreeSet;

use server::Request;
use types::ErrorCode;
use wire::messages::{describe_transactions, list_transactions};

use crate::api::{HandlerResult, RequestContext, decode, on, op, outcome, respond};

/// The state names from Kafka 4.3's `TransactionState`.
const STATES: &[&str] = &[
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Handles DescribeTransactions. Every transactional ID is unknown.
pub(crate) fn describe_transactions(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: describe_transactions::Request = decode(request)?;
    let unknown = |id: String| describe_transactions::Transaction {
        error_code: if let Err(code) = context.authorize(op::Describe, on::TransactionalId(&id)) {
            code.code()
        } else if id.is_empty() {
            ErrorCode::InvalidRequest.code()
        } else {
            ErrorCode::TransactionalIdNotFound.code()
        },
        transactional_id: id,
        ..Default::default()
    };
    let response = describe_transactions::Response {
        transaction_states: body.transactional_ids.into_iter().map(unknown).collect(),
        ..Default::default()
    };
    let codes = outcome(response.transaction_states.iter().map(|it| it.error_code));
    respond(&response, request.version, codes)
}

/// Handles ListTransactions: returns no transactions, and lists the state filters that are invalid.
///
/// The transactional ID pattern is ignored, because there is nothing to match it against.
pub(crate) fn list_transactions(_context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let body: list_transactions::Request = decode(request)?;
    let unknown: BTreeSet<String> = body
        .state_filters
        .into_iter()
        .filter(|state| !STATES.contains(&state.as_str()))
        .collect();
    let response = list_transactions::Response {
        unknown_state_filters: unknown.into_iter().collect(),
        ..Default::default()
    };
    respond(&response, request.version, outcome([]))
}
