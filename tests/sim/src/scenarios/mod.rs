//! The simulations of whole nodes.

pub(crate) mod cluster;
pub(crate) mod lasting;
pub(crate) mod mirror;
pub(crate) mod node;
pub(crate) mod operations;
pub(crate) mod queues;
pub(crate) mod tiered;
pub(crate) mod transactions;
