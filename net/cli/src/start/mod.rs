//! `riverrun dev` and `riverrun serve`.

mod addresses;
mod args;
mod command;
mod dev_cluster;
mod dev_control;
mod dev_security;
mod dev_setup;
mod dev_supervisor;
mod lasting;
mod logging;
mod mounts;
mod page_cache;
mod parent;
mod ready;
mod scratch;

pub(crate) use args::{ConfigSources, Dev, Serve};
pub(crate) use command::{dev, launch_options, serve};
pub(crate) use lasting::checks as check_places;
pub(crate) use mounts::check as check_mounts;
