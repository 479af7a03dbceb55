//! The `run` and `report` subcommands, and the writing of result files.

use std::fmt;
use std::fs;
use std::io::{self, IsTerminal};
use std::path::Path;

use serde::Serialize;

use super::testbed::{self, Plan, Testbed};
use crate::args::{self, Outputs};
use crate::error::Error;
use crate::output::{self, HistogramLog, RunResult};
use crate::saved;
use crate::verification::{self, Judged};
use crate::workload::{self, Driver};

/// Runs each workload with each driver on each cluster. The result files are rewritten after every
/// run, so a failure keeps the earlier results. If the generator was late, this finally fails with
/// [`Error::Slipped`].
pub(crate) fn run(options: &args::RunWorkload) -> Result<(), Error> {
    let plans = plans(options)?;
    if plans.len() > 1 && options.hlog.is_some() {
        return Err(Error::Usage(
            "--hlog needs a single workload, driver and cluster",
        ));
    }
    check_outputs(&options.outputs)?;
    let mut log = options
        .hlog
        .as_deref()
        .map(HistogramLog::create)
        .transpose()?;
    let outputs = &options.outputs;
    // Text for a file or a pipe waits for the last run, so that it can start with any failure.
    let is_held = plans.len() > 1 && !is_json(outputs) && !io::stdout().is_terminal();
    let mut results = Vec::new();
    let ran = plans.iter().try_for_each(|(plan, driver)| {
        let testbed = Testbed::create(plan)?;
        let mut result = testbed.measure(&plan.workload, &mut |second| {
            log.as_mut().map_or(Ok(()), |log| log.add(second))
        })?;
        if plans.len() > 1 {
            let label = result.heading.label.take();
            let first = label.unwrap_or_else(|| testbed.software.name.clone());
            let parts = [
                Some(first),
                driver.clone(),
                Some(plan.workload.name.clone()),
            ];
            let parts: Vec<_> = parts.into_iter().flatten().collect();
            result.heading.label = Some(parts.join(", "));
        }
        if !is_held {
            print(outputs, &judged(&result))?;
        }
        results.push(result);
        let csv = match &results[..] {
            [only] if plans.len() == 1 => output::csv(&only.series),
            all => output::csv_of_runs(all)?,
        };
        write_files(
            outputs,
            &results.iter().map(judged).collect::<Vec<_>>(),
            &csv,
        )
    });
    let failure =
        verification::named_failures(results.iter().map(|it| (it.name(), &it.verification)));
    if is_held && !results.is_empty() {
        let texts: Vec<_> = results.iter().map(ToString::to_string).collect();
        let (failure, result) = (failure.clone(), &texts.join("\n"));
        print(outputs, &Judged { failure, result })?;
    }
    log.map_or(Ok(()), |log| log.finish(failure.as_deref()))?;
    verification::check(failure)?;
    ran?;
    testbed::check(results.iter())
}

fn judged(result: &RunResult) -> Judged<'_, RunResult> {
    Judged {
        failure: verification::named_failures([(result.name(), &result.verification)]),
        result,
    }
}

/// Reads and checks all files before the first run. If there are several drivers, each plan comes
/// with a name for its driver.
fn plans(options: &args::RunWorkload) -> Result<Vec<(Plan, Option<String>)>, Error> {
    let mut drivers = Vec::new();
    for path in &options.load.driver {
        let driver = Driver::load(path)?;
        // Most published drivers have the same name, so the file tells them apart.
        let name = format!(
            "{} ({})",
            driver.name.escape_debug(),
            path.file_stem().unwrap_or_default().display()
        );
        drivers.push((
            Some(driver),
            (options.load.driver.len() > 1).then_some(name),
        ));
    }
    if drivers.is_empty() {
        drivers.push((None, None));
    }
    let clusters = options.peer.clusters(&options.load);
    let mut all = Vec::new();
    for path in &options.workloads {
        let mut workload = workload::load(path)?;
        // Published workloads share names too.
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        if options.workloads.len() > 1 && workload.name != stem {
            workload.name = format!("{stem} ({})", workload.name);
        }
        for (driver, name) in &drivers {
            let sides = clusters
                .iter()
                .map(|it| Plan::new(workload.clone(), driver.as_ref(), it));
            all.push((sides.collect::<Result<Vec<_>, _>>()?, name));
        }
    }
    let mut plans = Vec::new();
    for (mut sides, name) in all {
        Plan::name_sides(&mut sides)?;
        plans.extend(sides.into_iter().map(|it| (it, name.clone())));
    }
    Ok(plans)
}

/// Runs `report`, which combines earlier results in one HTML page.
pub(crate) fn report(options: &args::Report) -> Result<(), Error> {
    let mut results = Vec::new();
    for path in &options.results {
        results.extend(saved::read(path, |it| it.get("work").is_some())?);
    }
    if results.is_empty() {
        return Err(Error::Usage("the files contain no results"));
    }
    write_file(&options.html, &output::page(&results)?)?;
    verification::check(verification::recorded_failures(&results))
}

/// Fails before a run if the directory of a result file does not exist.
pub(crate) fn check_outputs(outputs: &Outputs) -> Result<(), Error> {
    for path in [&outputs.json, &outputs.csv, &outputs.html]
        .into_iter()
        .flatten()
    {
        if path
            .parent()
            .is_some_and(|it| !Path::new(".").join(it).is_dir())
        {
            return Err(Error::Invalid(format!(
                "cannot write {}: no such directory",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Prints and writes a result that consists of several runs, and then fails if it has a failure.
pub(crate) fn write_result<'a, R: Serialize + fmt::Display>(
    outputs: &Outputs,
    result: &R,
    failure: Option<String>,
    runs: impl IntoIterator<Item = &'a RunResult>,
) -> Result<(), Error> {
    let judged = [Judged { failure, result }];
    print(outputs, &judged[0])?;
    write_files(outputs, &judged, &output::csv_of_runs(runs)?)?;
    verification::check(judged[0].failure.clone())
}

fn is_json(outputs: &Outputs) -> bool {
    outputs.json.as_deref() == Some(Path::new("-"))
}

/// Prints a result as text, or as JSON if that goes to standard output.
fn print<R: Serialize + fmt::Display>(outputs: &Outputs, result: &R) -> Result<(), Error> {
    crate::report::print(result, is_json(outputs))
}

fn write_files<R: Serialize>(
    outputs: &Outputs,
    results: &[Judged<'_, R>],
    csv: &str,
) -> Result<(), Error> {
    if let Some(path) = outputs.json.as_deref().filter(|it| *it != Path::new("-")) {
        let lines: Vec<_> = results
            .iter()
            .map(serde_json::to_string)
            .collect::<Result<_, _>>()?;
        write_file(path, &(lines.join("\n") + "\n"))?;
    }
    let values = results.iter().map(serde_json::to_value);
    let values = values.collect::<Result<Vec<_>, _>>()?;
    if let Some(path) = &outputs.csv {
        let failure = verification::recorded_failures(&values);
        let comment = failure.map_or_else(String::new, |it| format!("# {it}\n"));
        write_file(path, &(comment + csv))?;
    }
    if let Some(path) = &outputs.html {
        write_file(path, &output::page(&values)?)?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    fs::write(path, text).map_err(Error::file("write", path))
}
