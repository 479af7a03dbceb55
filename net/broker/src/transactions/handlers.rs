//! DescribeTransactions (65), ListTransactions (66): there are none.

use std::collections::BTreeSet;

use server::Request;
use types::ErrorCode;
use wire::messages::{describe_transactions, list_transactions};

use crate::api::{HandlerResult, RequestContext, decode, outcome, respond};

/// The states that a transaction can be in.
///
/// *Source*: the names in Kafka 4.3's `TransactionState`.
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

/// Answers that nobody knows these transactions.
pub(crate) fn describe_transactions(
    _context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: describe_transactions::Request = decode(request)?;
    let unknown = |id: String| describe_transactions::Transaction {
        error_code: if id.is_empty() {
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

/// Answers that no transaction is under way, and which states nobody knows.
///
/// The pattern of transactional ids is not read: there is nothing for it to match.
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
