//! The state of a group that uses the consumer protocol (KIP-848), in which the coordinator assigns
//! partitions.
//!
//! ```text
//! subscriptions, topics ──► group epoch ──assignor──► target ──heartbeats──► current assignment
//! ```
//!
//! Each member moves to its target on its own. It first gives up partitions, and then takes those
//! that have become free. The rules are in `rules/consumer`.

pub(crate) mod embedded;
mod live;
mod reconcile;
mod state;

pub(crate) use live::ConsumerGroup;
pub(crate) use reconcile::{STATIC_LEAVE_EPOCH, reconcile};
pub use state::ConsumerState;
