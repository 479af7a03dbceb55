//! `riverrun cluster`: what a cluster is, how it is, and where its partitions are.

mod command;
mod description;
pub(crate) mod health;
mod movement;
mod problem;
pub(crate) mod quorum;

pub(crate) use command::{Cluster, run};
pub(crate) use description::describe;
