//! The rules that turn requests into records, with one file per family of requests. Each rule reads
//! a [`Context`] and has no side effects.
//!
//! Rules collect their records in a `Draft`. Changes to partitions go through `reconcile`, which
//! derives the ISR, the eligible replicas and the leader.

pub(crate) mod brokers;
mod changes;
pub(crate) mod configs;
mod draft;
pub(crate) mod elections;
pub(crate) mod features;
pub(crate) mod in_sync;
pub(crate) mod partitions;
mod placement;
mod placer;
pub(crate) mod producer_ids;
pub(crate) mod quotas;
pub(crate) mod reassignments;
mod settle;
pub(crate) mod topics;
#[cfg(test)]
mod work;

pub(crate) use draft::Context;
