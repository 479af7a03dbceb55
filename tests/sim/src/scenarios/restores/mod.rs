//! A restore run: three nodes, one of which returns with a valid log that is not the cluster's.
//!
//! Operations runs must excuse a loss after a fork of the metadata, and almost never reuse a leader
//! epoch. These runs draw only histories in which the logs themselves hold the evidence:
//!
//! - A replica has another last batch in the same epoch.
//! - A restored voter forms a majority with a lagging one, whose high watermark is past the copy.
//!
//! Every running replica in the ISR must serve all acknowledged records.

mod client;
mod run;

pub(super) use client::{TOPIC, fetch_request, produce_request};
pub(crate) use run::run;
