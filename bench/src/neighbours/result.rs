//! The result of `neighbours`.

use std::collections::BTreeMap;
use std::fmt;

use perf::statistics::median;
use serde::Serialize;

use super::probe::Run;
use crate::args::Neighbour;
use crate::latency::{Micros, Percentiles};
use crate::measured::Threshold;
use crate::report::Header;
use crate::verification::Verification;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) header: Header,
    pub(super) neighbours: BTreeMap<Neighbour, Row>,
    /// The reason for each neighbour that has no row.
    pub(super) not_measured: BTreeMap<Neighbour, String>,
    /// The highest of the rows.
    pub(super) longest_turn_us: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) requirements: Vec<Threshold>,
    pub(super) verification: Verification,
}

#[derive(Debug, Serialize)]
pub(super) struct Pair {
    pub(super) alone: Run,
    pub(super) beside: Run,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    produce: Option<Rise>,
    api_versions: Option<Rise>,
    work_per_second: f64,
    unit: &'static str,
    /// The highest of the runs beside the neighbour.
    pub(super) longest_turn_us: Option<f64>,
    /// Set if the neighbour went on for over a second after the probe.
    outlasted: bool,
    /// Cleared if the generator was late.
    valid: bool,
    pairs: Vec<Pair>,
}

/// The medians of the p99 latencies, and of their differences within the pairs.
#[derive(Clone, Copy, Debug, Serialize)]
#[expect(
    clippy::struct_field_names,
    reason = "fields of results end in their unit"
)]
struct Rise {
    alone_us: f64,
    beside_us: f64,
    rise_us: f64,
}

impl Rise {
    fn of(pairs: &[Pair], latency: fn(&Run) -> Option<Percentiles>) -> Option<Self> {
        let p99 = |run: &Run| Some(latency(run)?.p99_us);
        Some(Self {
            alone_us: median_of(pairs, |it| p99(&it.alone))?,
            beside_us: median_of(pairs, |it| p99(&it.beside))?,
            rise_us: median_of(pairs, |it| Some(p99(&it.beside)? - p99(&it.alone)?))?,
        })
    }
}

impl Row {
    pub(super) fn of(pairs: Vec<Pair>, unit: &'static str, seconds: f64) -> Self {
        let turns = pairs.iter().filter_map(|it| it.beside.turns.as_ref());
        Self {
            produce: Rise::of(&pairs, |it| Some(it.produce)),
            api_versions: Rise::of(&pairs, |it| it.api_versions),
            work_per_second: median_of(&pairs, |it| Some(it.beside.work / it.beside.work_s))
                .unwrap_or_default(),
            unit,
            longest_turn_us: turns.map(|it| it.longest_us).reduce(f64::max),
            outlasted: pairs.iter().any(|it| it.beside.work_s > seconds + 1.0),
            valid: pairs
                .iter()
                .all(|it| it.alone.slip.valid && it.beside.slip.valid),
            pairs,
        }
    }

    /// Compares the higher of the two rises with `--rise-max`.
    pub(super) fn assess(&self, name: Neighbour, limit_us: f64) -> Threshold {
        let rises = [self.produce, self.api_versions].into_iter().flatten();
        let rise_us = rises.map(|it| it.rise_us).fold(0.0, f64::max);
        Threshold {
            requirement: format!("--rise-max {}", Micros(limit_us)),
            met: rise_us <= limit_us,
            measured: format!("{name} raises the p99 by {}", Micros(rise_us)),
        }
    }
}

fn median_of(pairs: &[Pair], figure: impl Fn(&Pair) -> Option<f64>) -> Option<f64> {
    median(&pairs.iter().map(figure).collect::<Option<Vec<_>>>()?)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.header)?;
        writeln!(
            f,
            "{:18}{:>18}{:>18}{:>9}",
            "  in ms", "Produce p99", "ApiVersions p99", "longest"
        )?;
        writeln!(
            f,
            "{:18}{}     turn  throughput",
            "",
            "    alone     rise".repeat(2)
        )?;
        for (name, row) in &self.neighbours {
            writeln!(f, "{name:18}{row}")?;
        }
        for (name, reason) in &self.not_measured {
            writeln!(f, "{name:18}NOT MEASURED: {reason}")?;
        }
        write!(f, "  checked    {}", self.verification)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rises = [self.produce, self.api_versions].into_iter();
        let cells = rises.flat_map(|it| [it.map(|it| it.alone_us), it.map(|it| it.rise_us)]);
        for cell in cells.chain([self.longest_turn_us]) {
            match cell {
                Some(us) => write!(f, " {:8.2}", us / 1000.0)?,
                None => write!(f, " {:>8}", "-")?,
            }
        }
        write!(f, "  {:.1} {}", self.work_per_second, self.unit)?;
        let mut tasks = BTreeMap::<_, f64>::new();
        let turns = self.pairs.iter().filter_map(|it| it.beside.turns.as_ref());
        for (task, count) in turns.flat_map(|it| &it.long) {
            *tasks.entry(task).or_default() += count;
        }
        if let Some((task, count)) = tasks.iter().max_by(|a, b| a.1.total_cmp(b.1)) {
            write!(f, "; {count} long turns in {}", task.escape_debug())?;
        }
        if self.outlasted {
            write!(f, "; it outlasted the probe")?;
        }
        if !self.valid {
            write!(f, "; the generator was late: INVALID")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Latencies;
    use crate::observed::Observed;
    use crate::pacer::Slips;

    #[test]
    fn a_rise_is_the_median_of_the_differences_within_pairs() {
        let run = |p99_us| Run {
            produce: Percentiles {
                p99_us,
                ..Latencies::new().percentiles()
            },
            api_versions: None,
            slip: Slips::new().slip(),
            turns: None,
            observed: Observed::default(),
            work: 80.0,
            work_s: 4.0,
        };
        let pair = |(alone, beside)| Pair {
            alone: run(alone),
            beside: run(beside),
        };
        let pairs = [(1000.0, 2000.0), (2000.0, 9000.0), (8000.0, 8500.0)].map(pair);
        let row = Row::of(pairs.into(), "MB/s", 2.0);
        let is_met = |limit_us| row.assess(Neighbour::RollingRestart, limit_us).met;
        assert!(!is_met(999.0) && is_met(1000.0));
        assert_eq!(
            row.to_string(),
            "     2.00     1.00        -        -        -  20.0 MB/s; it outlasted the probe"
        );
    }
}
