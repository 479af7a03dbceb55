//! The `run` and `report` subcommands, and the writing of result files.

use std::fmt;
use std::fs;
use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use super::testbed::{self, Testbed};
use crate::args::{self, Outputs};
use crate::error::Error;
use crate::output::{self, HistogramLog, Row};

/// Runs a workload once. If the generator was late, this writes the result and then fails with
/// [`Error::Slipped`].
pub(crate) fn run(options: &args::RunWorkload) -> Result<(), Error> {
    let workload = testbed::workload(&options.workload, &options.load)?;
    let mut log = options
        .hlog
        .as_deref()
        .map(HistogramLog::create)
        .transpose()?;
    let testbed = Testbed::create(&options.load, &workload)?;
    let result = testbed.run(&workload, None, &mut |second| {
        log.as_mut().map_or(Ok(()), |log| log.add(second))
    })?;
    testbed.clean_up()?;
    log.map_or(Ok(()), HistogramLog::finish)?;
    write_result(&options.outputs, &result, &result.series)?;
    testbed::check(&result)
}

/// Runs `report`, which combines earlier results in one HTML page.
pub(crate) fn report(options: &args::Report) -> Result<(), Error> {
    let mut results = Vec::new();
    for path in &options.results {
        let text = fs::read_to_string(path).map_err(|source| Error::System {
            action: format!("cannot read {}", path.display()),
            source,
        })?;
        for (index, line) in text.lines().enumerate() {
            if line.trim().is_empty() {
                continue;
            }
            let result = serde_json::from_str::<Value>(line).ok();
            let result = result.filter(|it| it.get("work").is_some());
            results.push(result.ok_or_else(|| Error::InvalidResult {
                file: path.display().to_string(),
                line: index + 1,
            })?);
        }
    }
    if results.is_empty() {
        return Err(Error::Usage("the files contain no results"));
    }
    write_file(&options.html, &output::page(&results)?)
}

/// Writes a result to the requested files. Also prints it as text, unless the JSON goes to standard
/// output.
pub(crate) fn write_result<R: Serialize + fmt::Display>(
    outputs: &Outputs,
    result: &R,
    series: &[Row],
) -> Result<(), Error> {
    let to_stdout = outputs.json.as_deref() == Some(Path::new("-"));
    if !to_stdout {
        println!("{result}");
    }
    if let Some(path) = &outputs.json {
        let line = serde_json::to_string(result)?;
        if to_stdout {
            println!("{line}");
        } else {
            write_file(path, &format!("{line}\n"))?;
        }
    }
    if let Some(path) = &outputs.csv {
        write_file(path, &output::csv(series))?;
    }
    if let Some(path) = &outputs.html {
        write_file(path, &output::page(&[serde_json::to_value(result)?])?)?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    fs::write(path, text).map_err(|source| Error::System {
        action: format!("cannot write {}", path.display()),
        source,
    })
}
