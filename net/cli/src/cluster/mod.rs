//! `riverrun cluster`: what a cluster is, how it is, and where its partitions are.

mod command;
mod description;
pub(super) mod health;
mod movement;
mod problem;
pub(super) mod quorum;

pub(super) use command::run;
pub(super) use description::describe;
