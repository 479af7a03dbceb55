//! The output of a workload run. `result` has the result and its formats, and `log` writes
//! histograms during the run.

mod live;
mod log;
mod page;
mod result;
mod table;

pub(crate) use live::Live;
pub(crate) use log::Log;
pub(crate) use page::page;
pub(crate) use result::{Heading, Row, RunResult};
pub(crate) use table::table;
