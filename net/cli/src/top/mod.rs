//! `riverrun top`: what the nodes of a cluster do, as their metrics tell it.

mod command;
mod counters;
mod view;

pub(super) use command::{admin_addresses, run};
