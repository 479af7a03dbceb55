//! The state of a group that uses the consumer protocol (KIP-848), in which the coordinator assigns
//! partitions.
//!
//! ```text
//! subscriptions, topics ──► group epoch ──assignor──► target ──heartbeats──► current assignment
//! ```
//!
//! Each member moves to its target on its own. It first gives up partitions, and then takes those
//! that have become free. The rules are in `rules/consumer`.
//!
//! A share group has the same state and rules, except that its members take their targets at once.

pub(crate) mod embedded;
mod job;
mod live;
mod reconcile;
mod resolution;
mod state;

pub use job::{Job, Plan};
pub(crate) use live::{ConsumerGroup, Unwritten};
pub(crate) use reconcile::{STATIC_LEAVE_EPOCH, is_reconciled, reconcile, take_target};
pub(crate) use resolution::Budget;
pub use state::ConsumerState;
