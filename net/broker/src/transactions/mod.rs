//! Transaction APIs. The broker has no transactions yet.

mod handlers;

pub(crate) use handlers::{describe_transactions, list_transactions};
