//! `riverrun cluster`: inspects a cluster, changes its voters and moves its replicas.

mod command;
mod description;
pub(crate) mod health;
mod movement;
mod problem;
pub(crate) mod quorum;
mod summary;
mod voters;

pub(crate) use command::{Cluster, run};
pub(crate) use description::describe_within;
