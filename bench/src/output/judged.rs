//! A result together with its verdict, which is the form in which every command prints it.

use std::fmt;

use serde::Serialize;

use super::sentences::Verdict;
use super::verdict::verdicts;
use crate::error::Error;
use crate::findings::{self, Findings, Source};
use crate::measured::Measured;
use crate::{interrupt, report};

/// Its text and JSON start with the failure and the verdict, if it has them.
#[derive(Debug, Serialize)]
pub(crate) struct Judged<'a, R> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<Verdict>,
    #[serde(flatten)]
    pub(crate) result: &'a R,
    pub(crate) findings: Findings,
}

impl<'a, R: Serialize + fmt::Display> Judged<'a, R> {
    pub(crate) fn new(result: &'a R) -> Self {
        Self::by(result, &Measured::from_result(result))
    }

    /// Gives `result` the verdict of `measured`.
    pub(crate) fn by(result: &'a R, measured: &Measured) -> Self {
        let findings = Findings::of(measured);
        Self {
            failure: findings.failure(),
            verdict: verdicts(std::slice::from_ref(measured)).pop(),
            result,
            findings,
        }
    }

    /// Prints the only result of a command, and fails if its verdict says so.
    pub(crate) fn conclude(&self, is_json: bool) -> Result<(), Error> {
        report::print(self, is_json)?;
        self.check()
    }

    /// Like [`Self::conclude`], for text that scripts expect in the format of one of Kafka's tools.
    pub(crate) fn conclude_with(&self, text: &str) -> Result<(), Error> {
        let outcome = self.check();
        let shown = outcome.as_ref().err().map_or_default(Error::line);
        for it in self.findings.iter().filter(|it| !shown.contains(&it.text)) {
            perf::log!("riverrun-bench: {}", it.text);
        }
        let mut lines = self.failure.as_deref().into_iter().chain([text]);
        lines.try_for_each(|it| report::print(&it, false))?;
        outcome
    }

    fn check(&self) -> Result<(), Error> {
        if self.failure.is_none() {
            interrupt::check()?;
        }
        findings::check(&[Measured::from_result(self.result)], Source::Measured)
    }
}

impl<R: fmt::Display> fmt::Display for Judged<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = self.verdict.as_ref().map(Verdict::to_string);
        for line in self.failure.iter().chain(&verdict) {
            writeln!(f, "{line}")?;
        }
        self.result.fmt(f)
    }
}
