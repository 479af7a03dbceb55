//! The rules that define how requests, timers and completed appends change a group.
//!
//! Each rule works on one group through a [`Scope`]. It may change the in-memory state, set timers,
//! send responses and issue at most one write. The write changes the persistent state only once it
//! is durable. A rule that must continue at that point attaches an [`Effect`].
//!
//! The checks run in the same order as in Kafka 4.3's `GroupMetadataManager.classicGroup*`,
//! `ClassicGroup` and `OffsetMetadataManager`.

pub(crate) mod consumer;
mod deletion;
mod describe;
mod join;
mod membership;
mod offsets;
mod rebalance;
mod scope;
mod share_group;
mod sync;
mod unknown_group;

pub(crate) use describe::{describe, list};
pub(crate) use offsets::fetch;
pub(crate) use scope::{Capacity, Effect, Outbox, Reservation, Scope, Write};
pub(crate) use unknown_group::UnknownGroup;
