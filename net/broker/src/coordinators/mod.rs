//! The life cycle and log access that the group and transaction coordinators share.

mod driver;
mod log;

pub(crate) use driver::{Driver, Drivers, Feature, State};
pub(crate) use log::{Entry, ReplayError, batch, partition_of, replay};
