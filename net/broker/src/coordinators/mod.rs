//! What the group and transaction coordinators share: their life cycle and access to their logs.

mod driver;
mod log;

pub(crate) use driver::{Driver, Drivers, Feature, State};
pub(crate) use log::{Entry, ReplayError, batch, partition_of, replay};
