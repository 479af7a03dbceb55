//! Transactions whose coordinators fail.

mod cluster;
