//! The state that all tasks of a store share.

mod aborted;
mod backlog;
mod cache;
mod claims;
pub(crate) mod health;
mod holding;
mod log_counts;
mod logs;
mod parts;
mod queues;
mod spool;
mod tails;
mod writes;

pub(crate) use cache::{Packed, WHOLE_LOG};
pub(crate) use parts::Shared;
pub(crate) use queues::WorkQueue;
pub(crate) use spool::Taken;
