//! Transactions and `read_committed`, in both versions of the protocol.

mod lone;
mod mirrors;
