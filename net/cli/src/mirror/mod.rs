//! `riverrun mirror`: copies another cluster with every offset unchanged. The protocol is in
//! [`client::mirror`].

mod access;
mod args;
mod command;
mod copy;
mod meter;
mod metrics;
mod pair;
mod promote;
mod reading;
mod status;
mod verify;

pub(crate) use command::{Mirror, run};
