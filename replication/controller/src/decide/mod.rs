//! The rules that turn requests into records, with one file per family of requests. Each rule reads
//! a [`Context`] and has no side effects.
//!
//! Rules collect their records in a `Draft`. Changes to partitions go through `reconcile`, which
//! derives the ISR, the eligible replicas and the leader.

pub(crate) mod brokers;
mod changes;
pub(crate) mod configs;
pub(crate) mod defaults;
mod draft;
pub(crate) mod elections;
pub(crate) mod isr;
mod mirrors;
mod placement;
mod placer;
pub(crate) mod quotas;
pub(crate) mod reassignments;
mod reconcile;
pub(crate) mod rollback;
#[cfg(test)]
mod scaling_tests;
pub(crate) mod security;
pub(crate) mod tiers;
pub(crate) mod topics;

pub(crate) use draft::{Context, check_epoch};
