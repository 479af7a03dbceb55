//! `riverrun group`: list, describe, lag, reset and delete.

mod args;
mod command;
mod description;
mod lag;
mod position;
mod reset;
mod state;
mod totals;

pub(crate) use args::Group;
pub(crate) use command::run;
pub(crate) use lag::GroupOffsets;
pub(crate) use position::{Anomalies, lost_records};
pub(crate) use totals::{GroupLag, group_lags};
