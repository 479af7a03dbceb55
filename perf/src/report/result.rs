//! The result of a comparison. Its JSON form is printed by `--format json` and stored in history
//! files.

use std::fs;

use serde::{Deserialize, Serialize};

use crate::figures::is_rate;
use crate::repository::Revision;
use crate::verdict::Verdict;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// The completion time, in seconds since the Unix epoch.
    pub(crate) time: u64,
    pub(crate) base: Revision,
    pub(crate) head: Revision,
    pub(crate) machine: Machine,
    pub(crate) scenarios: Vec<Scenario>,
}

/// The machine that ran the comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) processor: String,
    pub(crate) cores: usize,
    pub(crate) kernel: String,
}

impl Machine {
    /// Describes the local machine.
    pub(crate) fn here() -> Self {
        let text = |path| fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = text("/proc/cpuinfo");
        let processor = cpuinfo.lines().find_map(|line| {
            let (key, value) = line.split_once(':')?;
            (key.trim() == "model name").then(|| value.trim().to_owned())
        });
        Self {
            processor: processor.unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
        }
    }
}

/// The type of cost that a scenario measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// The broker's CPU time under load.
    Load,
    /// The instruction count of a deterministic workload.
    Count,
}

/// The result of one scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) verdict: Verdict,
    /// Absent if nothing could be compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cost: Option<Cost>,
    /// The figures that decide the verdict, starting with the cost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) decided: Vec<Decided>,
    /// Latency and throughput, whether or not they decide.
    #[serde(rename = "told", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) secondary: Vec<FigureComparison>,
    /// The functions whose instruction counts changed most.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) functions: Vec<Change>,
    /// Remarks for the reader, such as discarded runs or the reason for a missing verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
}

/// The verdict on one figure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Decided {
    pub(crate) verdict: Verdict,
    #[serde(flatten)]
    pub(crate) cost: Cost,
}

/// A figure that takes part in the verdict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Cost {
    #[serde(flatten)]
    pub(crate) compared: FigureComparison,
    /// The smallest change that is distinguishable from noise, as a ratio.
    pub(crate) visible: f64,
    pub(crate) pairs: usize,
}

/// One figure compared between revisions: the median of each side, and the median of the per-pair
/// ratios with its confidence interval.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FigureComparison {
    /// A JSON pointer into the load generator's result, or `instructions`.
    pub(crate) figure: String,
    pub(crate) base: f64,
    pub(crate) head: f64,
    pub(crate) ratio: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

/// A function whose instruction count changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) function: String,
    /// The difference as a fraction of the base's total instruction count.
    pub(crate) share: f64,
}

impl Scenario {
    /// Returns whether a figure is `worse` by more than the fraction `allowed`.
    pub(crate) fn is_worse_by(&self, allowed: f64) -> bool {
        let mut worse = self
            .decided
            .iter()
            .filter(|it| it.verdict == Verdict::Worse);
        worse.any(|it| match &it.cost.compared {
            rate if is_rate(&rate.figure) => rate.ratio < 1.0 - allowed,
            cost => cost.ratio > 1.0 + allowed,
        })
    }

    /// Returns the first figure that has the scenario's verdict.
    pub(crate) fn reason(&self) -> Option<&Cost> {
        let decided = self.decided.iter().find(|it| it.verdict == self.verdict);
        decided.map(|it| &it.cost).or(self.cost.as_ref())
    }
}
