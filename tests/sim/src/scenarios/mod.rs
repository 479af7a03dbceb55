//! The simulations of whole nodes. Each has its own plan, clients, ledger and audit, and takes its
//! nodes and their faults from [`crate::harness`].

pub(crate) mod cluster;
#[cfg(test)]
mod directed;
pub(crate) mod lasting;
pub(crate) mod links;
pub(crate) mod mirror;
pub(crate) mod node;
pub(crate) mod operations;
pub(crate) mod queues;
pub(crate) mod repairs;
pub(crate) mod restores;
pub(crate) mod rollbacks;
#[cfg(test)]
mod table;
pub(crate) mod tiered;
pub(crate) mod transactions;
