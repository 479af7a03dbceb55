//! `riverrun dev` and `riverrun serve`.

mod args;
pub(crate) mod command;
mod dev_cluster;
mod logging;
mod mounts;

pub(crate) use args::{Dev, Serve};
