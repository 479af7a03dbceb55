//! Prints the results of a command and writes them to the files that it names.

use std::fmt;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::Value;

use crate::args::Outputs;
use crate::error::Error;
use crate::findings::{self, Findings, Source};
use crate::measured::{Measured, recorded_failures};
use crate::output::{self, Judged};
use crate::{interrupt, report, verification};

/// The results so far. The files are rewritten after each one, so a failure keeps the earlier ones.
#[derive(Debug)]
pub(super) struct Publisher<'a> {
    outputs: &'a Outputs,
    /// The number of results that the command makes if it succeeds.
    count: usize,
    results: Vec<Measured>,
    /// Their whole JSON.
    values: Vec<Value>,
    /// The same as text, in which the fields keep their order.
    lines: Vec<String>,
    /// Text for a file or a pipe waits for the last result, so that it can start with any failure.
    held: Vec<String>,
}

impl<'a> Publisher<'a> {
    /// Fails before a run if the directory of a result file does not exist, or if a history is
    /// invalid.
    pub(super) fn new(outputs: &'a Outputs, count: usize) -> Result<Self, Error> {
        if is_stdout(outputs.json.as_ref()) && is_stdout(outputs.markdown.as_ref()) {
            return Err(Error::Usage(
                "only one of --json and --markdown can go to standard output",
            ));
        }
        for path in outputs.paths() {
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
        outputs
            .otava
            .as_deref()
            .map(output::otava_history)
            .transpose()?;
        Ok(Self {
            outputs,
            count,
            results: Vec::new(),
            values: Vec::new(),
            lines: Vec::new(),
            held: Vec::new(),
        })
    }

    pub(super) fn add<R: Serialize + fmt::Display>(&mut self, result: &R) -> Result<(), Error> {
        let judged = Judged::new(result);
        let is_json = is_stdout(self.outputs.json.as_ref());
        if is_json || (self.is_text() && (self.count == 1 || io::stdout().is_terminal())) {
            report::print(&judged, is_json)?;
        } else {
            self.held.push(result.to_string());
        }
        self.keep(&judged)?;
        self.write_files()
    }

    fn keep(&mut self, judged: &impl Serialize) -> Result<(), Error> {
        self.lines.push(serde_json::to_string(judged)?);
        let value = serde_json::to_value(judged)?;
        self.results.push(Measured::of(&value));
        self.values.push(value);
        Ok(())
    }

    /// Publishes the results of earlier commands, whose text is only their verdicts.
    pub(super) fn republish(mut self, results: Vec<Value>) -> Result<(), Error> {
        for mut result in results {
            let original = Measured::of(&result);
            remove_conclusions(&mut result, &original);
            self.keep(&Judged::by(&result, &original))?;
        }
        self.write_files()?;
        if is_stdout(self.outputs.json.as_ref()) {
            report::print(&self.lines.join("\n"), false)?;
        } else if self.is_text() {
            self.print_summary()?;
        }
        self.conclude()?;
        self.check(Source::Saved)
    }

    /// Prints what had to wait for the last result. Fails if a verdict says so, or with the
    /// error in `outcome` that ended the runs early.
    pub(super) fn finish(self, outcome: Result<(), Error>) -> Result<(), Error> {
        if self.is_text() && self.count > 1 {
            self.print_summary()?;
        }
        self.conclude()?;
        outcome?;
        interrupt::check()?;
        self.check(Source::Measured)
    }

    fn check(&self, source: Source) -> Result<(), Error> {
        let verdict = findings::check(&self.results, source);
        let Outputs {
            bencher,
            bencher_v1,
            otava,
            ..
        } = self.outputs;
        if bencher.is_none() && bencher_v1.is_none() && otava.is_none() {
            return verdict;
        }
        // This names the runs that were left out, also if the verdict decides the exit code.
        let tracked = output::check_tracked(&self.results);
        verdict.and(tracked)
    }

    pub(super) fn failure(&self) -> Option<String> {
        recorded_failures(&self.results)
    }

    fn conclude(&self) -> Result<(), Error> {
        if is_stdout(self.outputs.markdown.as_ref()) && !self.results.is_empty() {
            report::print(&output::markdown(&self.results).trim_end(), false)?;
        }
        if let Some(path) = &self.outputs.otava {
            output::add_to_otava(path, &self.results, self.outputs.commit.as_deref())?;
        }
        verification::check(self.failure())
    }

    fn is_text(&self) -> bool {
        !is_stdout(self.outputs.json.as_ref()) && !is_stdout(self.outputs.markdown.as_ref())
    }

    fn print_summary(&self) -> Result<(), Error> {
        let verdicts = output::verdicts(&self.results);
        let verdicts = verdicts.iter().map(ToString::to_string);
        let first = self.failure().into_iter().chain(verdicts);
        let mut texts = first.chain(self.held.iter().cloned());
        texts.try_for_each(|it| report::print(&it, false))
    }

    fn write_files(&self) -> Result<(), Error> {
        let results = &self.results[..];
        let write = |path: Option<&PathBuf>, text: &dyn Fn() -> String| {
            path.map_or(Ok(()), |path| {
                perf::terminal::write_file(path, &text()).map_err(Error::file("write", path))
            })
        };
        let json = self.outputs.json.as_ref().filter(|it| !is_stdout(Some(it)));
        write(json, &|| self.lines.join("\n") + "\n")?;
        let markdown = self
            .outputs
            .markdown
            .as_ref()
            .filter(|it| !is_stdout(Some(it)));
        write(markdown, &|| output::markdown(results))?;
        write(self.outputs.csv.as_ref(), &|| match results {
            [only] if self.count == 1 && only.series.is_some() => output::csv_of_seconds(only),
            all => output::csv_of_runs(all),
        })?;
        write(self.outputs.bencher.as_ref(), &|| output::bencher(results))?;
        write(self.outputs.bencher_v1.as_ref(), &|| {
            output::bencher_v1(results)
        })?;
        write(self.outputs.html.as_ref(), &|| {
            output::page(results, &self.values)
        })
    }
}

/// Leaves only the observations of a saved result, which another version may have judged.
fn remove_conclusions(result: &mut Value, measured: &Measured) {
    let is_comparable = Findings::of(measured).is_comparable();
    let Some(fields) = result.as_object_mut() else {
        return;
    };
    fields.retain(|name, _| !["failure", "verdict", "findings"].contains(&name.as_str()));
    if !is_comparable && let Some(ratios) = fields.get_mut("ratios") {
        *ratios = serde_json::json!({});
        fields.remove("doubtful_ratios");
    }
}

fn is_stdout(path: Option<&PathBuf>) -> bool {
    path.is_some_and(|it| it == Path::new("-"))
}
