//! The transaction coordinators, their APIs, and what partition leaders ask of them.

mod admin_apis;
mod driver;
mod error;
mod leader;
mod markers;
mod metrics;
mod peers;
mod producer_apis;
mod routing;
mod rpc_service;
mod service;
mod ticket_locks;
mod waits;

pub(crate) use admin_apis::{describe_transactions, list_transactions, write_txn_markers};
pub(crate) use error::unconfirmed_code;
pub(crate) use leader::{confirm, start_sweeping, start_sweeping_for};
#[cfg(test)]
pub(crate) use metrics::TRANSACTION_METRICS;
pub(crate) use metrics::{TransactionReport, write_transaction_metrics};
pub(crate) use producer_apis::{
    add_offsets_to_txn, add_partitions_to_txn, allowed_id, end_txn, init_producer,
};
pub(crate) use routing::partition_of_key;
pub(crate) use rpc_service::serve_peer;
pub(crate) use service::Transactions;
