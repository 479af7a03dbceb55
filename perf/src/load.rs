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
use crate::process::{Interrupt, run};

/// The time limit for one call of the load generator.
const LOAD_TIMEOUT: Duration = Duration::from_mins(20);

/// The exit code of a load generator that was late, but has written its result.
const EXIT_LATE: i32 = 3;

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
    /// Set if the run must be discarded.
    pub(crate) disturbed: Option<Disturbance>,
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

impl LoadResult {
    #[cfg(test)]
    pub(crate) fn of(result: Value, disturbed: Option<Disturbance>) -> Self {
        Self { result, disturbed }
    }

    /// Looks up a figure by JSON pointer.
    pub(crate) fn figure(&self, pointer: &str) -> Option<f64> {
        self.result.pointer(pointer)?.as_f64()
    }
}

impl LoadRunner<'_> {
    pub(crate) fn run(
        &self,
        load: &Load,
        build: &Build,
    ) -> Result<Result<LoadResult, BrokerFailure>, Error> {
        let broker = match Cluster::start(load, build, &self.runs, self.interrupt)? {
            Ok(broker) => broker,
            Err(failure) => return Ok(Err(failure)),
        };
        let mut result = None;
        for arguments in load.prepare.iter().chain([&load.measure]) {
            match self.generate(arguments, &broker, load.nodes())? {
                Ok(output) => result = Some(output),
                Err(problem) => return Ok(Err(broker.failure(&problem))),
            }
        }
        broker.stop()?;
        let result = result.unwrap_or_default();
        Ok(Ok(LoadResult {
            disturbed: disturbance(&result, self.limits),
            result,
        }))
    }

    /// Runs the load generator. The inner error describes its failure.
    fn generate(
        &self,
        arguments: &[String],
        broker: &Cluster,
        nodes: usize,
    ) -> Result<Result<Value, String>, Error> {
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
        let last = finished.stdout.lines().last().unwrap_or_default();
        Ok(match serde_json::from_str(last) {
            Ok(result) if matches!(finished.status.code(), Some(0 | EXIT_LATE)) => Ok(result),
            _ => {
                let program = Path::new(&self.generator).display();
                Err(format!("{program} failed: {}", finished.tail()))
            }
        })
    }
}

/// Returns the reason to discard a result, if there is one.
fn disturbance(result: &Value, limits: Limits) -> Option<Disturbance> {
    let number = |pointer: &str| result.pointer(pointer).and_then(Value::as_f64);
    let is_false = |pointer| result.pointer(pointer) == Some(&Value::Bool(false));
    if is_false("/slip/valid") || is_false("/valid") {
        return Some(Disturbance::GeneratorLate);
    }
    let cpu_seconds = number("/seconds")? * number("/environment/cores")?;
    let is_above =
        |pointer: &str, limit: f64| number(pointer).is_some_and(|it| it > limit * cpu_seconds);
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
        disturbance(&result, Limits::default())
    }

    #[test]
    fn steal_other_programs_and_a_late_generator_invalidate_a_run() {
        assert_eq!(disturbed(0.9, 2.9, true), None);
        assert_eq!(disturbed(1.1, 0.0, true), Some(Disturbance::Steal));
        assert_eq!(disturbed(0.0, 3.1, true), Some(Disturbance::OtherPrograms));
        assert_eq!(disturbed(0.0, 0.0, false), Some(Disturbance::GeneratorLate));
    }

    #[test]
    fn a_result_without_machine_data_is_valid() {
        assert_eq!(
            disturbance(&json!({"seconds": 1.0}), Limits::default()),
            None
        );
    }
}
