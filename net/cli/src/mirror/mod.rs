//! `riverrun mirror`: copies another cluster with every offset unchanged. The protocol is in
//! [`mirror`].

mod access;
mod args;
mod command;
mod copy;
mod driver;
mod group_configs;
mod meter;
mod metrics;
mod pair;
mod promote;
mod reading;
mod settings;
mod status;
mod verify;

pub(crate) use command::{Mirror, run};
