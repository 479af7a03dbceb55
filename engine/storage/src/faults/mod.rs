//! Descriptions of damaged and missing data. `shared/health.rs` tracks them for each log.

mod fault;
mod holes;

pub(crate) use fault::{Damage, Fault, FaultLifetime, Missing};
pub use fault::{FaultKind, LogFault};
pub(crate) use holes::{Hole, Holes};
