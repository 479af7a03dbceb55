//! Transactions and `read_committed`, in both versions of the protocol.

mod cluster;
mod lone;
mod mirrors;
mod producer;
