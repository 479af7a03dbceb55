//! The budget of a disk: when a write starts, and what bypasses the journal (decision 0073). No
//! module here does I/O or reads a clock.
//!
//! ```text
//!   budget ─┬─ estimator    finds the limits that are not stated
//!           ├─ bucket       divides one limit among the journal, writes, reads and background work
//!           ├─ lazy         spreads the writes for which nobody waits
//!           ├─ pace         spaces out the journal's rounds
//!           └─ write_path   chooses between the journal and direct writes
//! ```

mod areas;
mod bucket;
mod budget;
#[cfg(test)]
mod budget_tests;
mod estimator;
mod forecast;
mod lazy;
mod limits;
mod pace;
#[cfg(test)]
mod pace_tests;
mod write_path;

pub(crate) use areas::Areas;
pub(crate) use bucket::Class;
pub(crate) use budget::{DiskBudget, OPERATION_SIZE};
pub(crate) use estimator::STALL_MIN;
pub(crate) use forecast::Forecast;
pub(crate) use lazy::Patience;
pub(crate) use limits::{Resource, Settings};
pub(crate) use pace::{GATHERING_MAX, LINGER_BYTES_MAX, Linger, Pacer, Round};
pub(crate) use write_path::{PATH_WINDOW, Pass};
