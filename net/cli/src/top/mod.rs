//! `riverrun top`: what the nodes of a cluster do, as their metrics tell it.

mod command;
mod counters;
mod view;

pub(crate) use command::{Top, admin_addresses, run};
