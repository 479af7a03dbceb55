//! `riverrun top`: shows live node and topic activity, computed from the nodes' metrics.

mod command;
mod counters;
mod terminal;
mod view;

pub(crate) use command::{Top, admin_addresses, run};
pub(crate) use counters::{Counters, Histogram};
