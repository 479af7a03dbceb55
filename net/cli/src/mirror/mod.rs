//! `riverrun mirror`: copies another cluster with every offset unchanged. The protocol is in
//! [`client::mirror`].

mod args;
mod command;
mod copy;
mod meter;
mod metrics;
mod promote;
mod status;

pub(crate) use command::{Mirror, run};
