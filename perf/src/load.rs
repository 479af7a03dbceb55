//! Runs a load scenario once, with a new broker and the load generator.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::broker::{BrokerFailure, Cluster};
use crate::builds::Build;
use crate::cache::TempDir;
use crate::config::{Limits, Load};
use crate::error::Error;
use crate::figures::{CPU_SECONDS, CPU_STEP_S, is_cpu_time};
use crate::findings::{Effect, Finding, findings};
use crate::process::{Interrupt, run};
use crate::verification::Verification;

/// The time limit for one call of the load generator.
const LOAD_TIMEOUT: Duration = Duration::from_mins(20);

/// The exit code of a load generator that was late, but has written its result.
const EXIT_LATE: i32 = 3;

/// A run with fewer steps of the CPU clock has no figure for CPU time.
const CPU_STEPS_MIN: f64 = 10.0;

/// The number of samples below which a percentile is merely the maximum.
const SAMPLES_MIN: [(&str, u64); 5] = [
    ("p90_us", 10),
    ("p95_us", 20),
    ("p99_us", 100),
    ("p999_us", 1000),
    ("p9999_us", 10_000),
];

/// Runs load scenarios.
pub(crate) struct LoadRunner<'a> {
    pub(crate) generator: PathBuf,
    /// The generator's working directory, to which the paths of workload files are relative.
    pub(crate) directory: &'a Path,
    /// The absolute path of a file of client properties.
    pub(crate) command_config: Option<PathBuf>,
    pub(crate) limits: Limits,
    /// The parent of the temporary directories.
    pub(crate) runs: PathBuf,
    pub(crate) interrupt: &'a Interrupt,
}

#[derive(Debug)]
pub(crate) struct LoadResult {
    /// The load generator's JSON output.
    result: Value,
    /// The number of results that the generator printed, of which this is the last.
    results: usize,
    findings: Vec<Finding>,
    /// The results of `prepare`.
    prepared: Vec<Value>,
    /// Set if the run must be discarded.
    pub(crate) disturbed: Option<Disturbance>,
    /// The violations include those that `prepare` found.
    pub(crate) verification: Verification,
}

/// The reason for discarding a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disturbance {
    /// The load generator fell behind its schedule.
    GeneratorLate,
    /// The hypervisor stole too much CPU time.
    Steal,
    /// Other programs used too much CPU time.
    OtherPrograms,
}

impl Disturbance {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::GeneratorLate => "the load generator was late",
            Self::Steal => "the host ran other machines",
            Self::OtherPrograms => "other programs were busy",
        }
    }

    /// Says how to get valid runs on the same machine.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::GeneratorLate => "lower the rate or add --slip-max to the scenario's load",
            Self::Steal => "raise limits.steal in the scenario file",
            Self::OtherPrograms => "raise limits.other in the scenario file",
        }
    }
}

impl LoadResult {
    #[cfg(test)]
    pub(crate) fn of(result: Value, disturbed: Option<Disturbance>) -> Self {
        Self {
            verification: Verification::of(&result).unwrap(),
            findings: findings(&result).unwrap(),
            result,
            results: 1,
            prepared: Vec::new(),
            disturbed,
        }
    }

    /// Looks up a figure by JSON pointer, whether or not the run resolves it.
    pub(crate) fn figure(&self, pointer: &str) -> Option<f64> {
        self.result.pointer(pointer)?.as_f64()
    }

    /// Returns a count, or the total of a list of counts. It includes `prepare`, and may be 0.
    pub(crate) fn count(&self, pointer: &str) -> f64 {
        let count = |result: &Value| match result.pointer(pointer) {
            Some(Value::Array(list)) => list.iter().filter_map(|it| it["count"].as_f64()).sum(),
            other => other.and_then(Value::as_f64).unwrap_or_default(),
        };
        self.prepared.iter().chain([&self.result]).map(count).sum()
    }

    /// Returns the reason why the run was too short for a figure, if it was.
    pub(crate) fn unresolved(&self, pointer: &str) -> Option<String> {
        if is_cpu_time(pointer) {
            let seconds_min = CPU_STEPS_MIN * CPU_STEP_S;
            return (self.figure(CPU_SECONDS)? < seconds_min).then(|| {
                format!("the broker used less than {seconds_min} s, which the kernel counts in steps of {CPU_STEP_S} s")
            });
        }
        let (parent, name) = pointer.rsplit_once('/')?;
        let (_, needed) = SAMPLES_MIN.iter().find(|(known, _)| *known == name)?;
        let samples = self.result.pointer(parent)?.get("count")?.as_u64()?;
        (samples < *needed).then(|| format!("it needs {needed} samples, not {samples}"))
    }

    /// Returns the reason why the figures describe only a part of the load, if they do.
    pub(crate) fn omission(&self) -> Option<&str> {
        if self.results > 1 {
            return Some("the load has several results, and only the last was compared");
        }
        let found = self
            .findings
            .iter()
            .find(|it| it.effect == Effect::Incomplete);
        found.map(|it| it.text.as_str())
    }

    /// Returns the findings that count against the broker although the figures are complete.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|it| match it.effect {
            Effect::Disturbed => true,
            // A busy machine overloads any broker.
            Effect::Overloaded => self.disturbed.is_none(),
            Effect::Note | Effect::Doubtful | Effect::Incomplete => false,
        })
    }

    /// Returns a property of the topic by its path, as the broker described it.
    pub(crate) fn topic(&self, property: &str) -> Option<String> {
        match self.result.pointer(&format!("/topic/{property}"))? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()).filter(|it| it != "unknown"),
            other => Some(other.to_string()),
        }
    }

    pub(crate) fn is_open_loop(&self) -> bool {
        self.result["latency_since"] == "due"
    }
}

impl LoadRunner<'_> {
    /// Runs the scenario once. A run ends at the first violation, which is not a failure here.
    pub(crate) fn run(
        &self,
        load: &Load,
        build: &Build,
    ) -> Result<Result<LoadResult, BrokerFailure>, Error> {
        let mut broker = match Cluster::start(load, build, &self.runs, self.interrupt)? {
            Ok(broker) => broker,
            Err(failure) => return Ok(Err(failure)),
        };
        let mut verification = Verification::default();
        let mut calls = load.prepare.iter();
        let mut prepared = Vec::new();
        let mut faults = Vec::new();
        let mut last = loop {
            let preparation = calls.next();
            let arguments = preparation.unwrap_or(&load.measure);
            let result = match self.generate(arguments, &broker, load.nodes())? {
                Ok(result) => result,
                Err(problem) => return Ok(Err(broker.failure(&problem))),
            };
            verification.add(result.verification);
            if preparation.is_none() || verification.is_violated() {
                break result;
            }
            faults.extend(result.findings.iter().filter_map(Finding::in_preparation));
            prepared.push(result.result);
        };
        // The generator survives the loss of a node, and a dead node costs nothing.
        if !verification.is_violated()
            && let Some(status) = broker.exited(Duration::ZERO, self.interrupt)?
        {
            let problem = format!("a broker exited during the run with {status}");
            return Ok(Err(broker.failure(&problem)));
        }
        broker.stop()?;
        verification.checked = last.verification.checked;
        last.findings.extend(faults);
        Ok(Ok(LoadResult {
            prepared,
            verification,
            ..last
        }))
    }

    /// Runs the load generator. The inner error describes its failure.
    fn generate(
        &self,
        arguments: &[String],
        broker: &Cluster,
        nodes: usize,
    ) -> Result<Result<LoadResult, String>, Error> {
        let mut command = Command::new(&self.generator);
        command
            .current_dir(self.directory)
            .args(arguments.iter().map(|it| broker.fill(it)))
            .args(["--json", "--broker", &broker.addresses()])
            .args(["--pid", &broker.pids()]);
        if nodes > 1 {
            command.args(["--wait-for-brokers", &nodes.to_string()]);
        }
        if let Some(file) = &self.command_config {
            command.arg("--command-config").arg(file);
        }
        let dir = TempDir::new(&self.runs)?;
        let finished = run(&mut command, dir.path(), LOAD_TIMEOUT, self.interrupt)?;
        // The generator parses the durations and sizes of a scenario.
        let messages = finished.stderr.lines();
        for warning in messages.filter(|it| it.contains(" is ambiguous ")) {
            perf::log!("{warning}");
        }
        let program = self.generator.display();
        let lines = finished.stdout.lines();
        let mut results: Vec<Value> = lines.flat_map(serde_json::from_str).collect();
        let mut verification = Verification::default();
        for result in &results {
            match Verification::of(result) {
                Ok(found) => verification.add(found),
                Err(error) => {
                    return Ok(Err(format!(
                        "{program} printed an invalid `verification`: {error}"
                    )));
                }
            }
        }
        let code = finished.status.code();
        // The generator fails after a violation, but has written its result.
        let has_ended = matches!(code, Some(0 | EXIT_LATE)) || verification.is_violated();
        let Some(result) = results.pop().filter(|_| has_ended) else {
            return Ok(Err(format!("{program} failed: {}", finished.tail())));
        };
        let findings = match findings(&result) {
            Ok(findings) => findings,
            Err(error) => {
                return Ok(Err(format!(
                    "{program} printed invalid `findings`: {error}"
                )));
            }
        };
        let late = (code == Some(EXIT_LATE)).then_some(Disturbance::GeneratorLate);
        Ok(Ok(LoadResult {
            disturbed: late.or_else(|| disturbance(&result, &findings, self.limits)),
            findings,
            result,
            prepared: Vec::new(),
            results: 1 + results.iter().filter(|it| it.get("work").is_some()).count(),
            verification,
        }))
    }
}

/// Returns the reason to discard a result, if there is one.
fn disturbance(result: &Value, findings: &[Finding], limits: Limits) -> Option<Disturbance> {
    let number = |pointer: &str| result.pointer(pointer).and_then(Value::as_f64);
    if findings.iter().any(|it| it.effect == Effect::Doubtful) {
        return Some(Disturbance::GeneratorLate);
    }
    // An older generator does not say which processors it has watched.
    let capacity_s = number("/machine/capacity_s")
        .or_else(|| Some(number("/seconds")? * number("/environment/cores")?))?;
    let is_above = |pointer: &str, limit: f64| {
        number(pointer).is_some_and(|it| it.min(capacity_s) > limit * capacity_s)
    };
    if is_above("/machine/steal_s", limits.steal) {
        Some(Disturbance::Steal)
    } else if is_above("/machine/other_cpu_s", limits.other) {
        Some(Disturbance::OtherPrograms)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn disturbed(steal_s: f64, other_cpu_s: f64, valid: bool) -> Option<Disturbance> {
        let result = json!({
            "seconds": 10.0,
            "environment": {"cores": 2},
            "machine": {"steal_s": steal_s, "other_cpu_s": other_cpu_s},
            "slip": {"valid": valid},
        });
        disturbance(&result, &findings(&result).unwrap(), Limits::default())
    }

    #[test]
    fn steal_other_programs_and_a_late_generator_invalidate_a_run() {
        assert_eq!(disturbed(0.9, 2.9, true), None);
        assert_eq!(disturbed(1.1, 0.0, true), Some(Disturbance::Steal));
        assert_eq!(disturbed(0.0, 3.1, true), Some(Disturbance::OtherPrograms));
        assert_eq!(disturbed(0.0, 0.0, false), Some(Disturbance::GeneratorLate));
    }

    #[test]
    fn a_quota_of_two_cores_does_not_make_a_large_host_look_busy() {
        for (other_cpu_s, wanted) in [(90, None), (100, Some(Disturbance::OtherPrograms))] {
            let machine = json!({"other_cpu_s": other_cpu_s, "capacity_s": 640});
            let result = json!({"seconds": 10, "environment": {"cores": 2}, "machine": machine});
            assert_eq!(disturbance(&result, &[], Limits::default()), wanted);
        }
    }

    #[test]
    fn a_result_without_machine_data_is_valid() {
        assert_eq!(
            disturbance(&json!({"seconds": 1.0}), &[], Limits::default()),
            None
        );
    }
}
