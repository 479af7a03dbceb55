//! `riverrun dev` and `riverrun serve`.

mod addresses;
mod args;
mod command;
mod dev_cluster;
mod dev_security;
mod logging;
mod mounts;

pub(crate) use args::{Dev, Serve};
pub(crate) use command::{dev, serve};
