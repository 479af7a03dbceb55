//! The output of a workload run. `result` has the result and its formats, and `log` writes
//! histograms during the run.

mod log;
mod result;

pub(crate) use log::HistogramLog;
pub(crate) use result::{Heading, Probed, ProgressLine, Row, RunResult, csv, csv_of_runs, page};
