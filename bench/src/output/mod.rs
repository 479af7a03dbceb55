//! The output of a workload run. `result` is the result itself, and `log` writes histograms during
//! the run. The other formats are made from its `Measured` form, so `report` can make them later.

mod csv;
mod figures;
mod judged;
mod log;
mod markdown;
mod otava;
mod page;
mod parts;
mod result;
mod sentences;
mod trackers;
mod verdict;

pub(crate) use csv::{csv_of_runs, csv_of_seconds};
pub(crate) use figures::{FIGURES, Figure, THROUGHPUT};
pub(crate) use judged::Judged;
pub(crate) use log::HistogramLog;
pub(crate) use markdown::markdown;
pub(crate) use otava::{add_to_otava, otava_history};
pub(crate) use page::page;
pub(crate) use parts::{PartData, SavedSecond, merge_parts};
pub(crate) use result::{Heading, Probed, ProgressLine, Row, RunResult};
pub(crate) use sentences::Verdict;
pub(crate) use trackers::{bencher, bencher_v1, check_tracked};
pub(crate) use verdict::verdicts;
