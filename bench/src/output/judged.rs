//! A result together with its verdict, which is the form in which every command prints it.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use super::verdict::{verdict_lines, verdict_text};
use crate::error::Error;
use crate::findings::{self, Findings, Source};
use crate::{interrupt, report};

/// Its text and JSON start with the failure and the verdict, if it has them.
#[derive(Debug, Serialize)]
pub(crate) struct Judged<'a, R> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<String>,
    #[serde(skip)]
    pub(crate) verdict_text: Option<String>,
    #[serde(flatten)]
    pub(crate) result: &'a R,
    pub(crate) findings: Findings,
}

impl<'a, R: Serialize + fmt::Display> Judged<'a, R> {
    pub(crate) fn new(result: &'a R) -> Result<Self, Error> {
        Ok(Self::by(result, &serde_json::to_value(result)?))
    }

    /// Gives `result` the verdict of `json`.
    pub(crate) fn by(result: &'a R, json: &Value) -> Self {
        let findings = Findings::of(json);
        let lines = verdict_lines(std::slice::from_ref(json)).pop();
        Self {
            failure: findings.failure(),
            verdict: lines.as_ref().map(|it| it.join(" ")),
            verdict_text: lines.as_deref().map(verdict_text),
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
        let shown = outcome.as_ref().err().map(Error::line).unwrap_or_default();
        for it in self.findings.iter().filter(|it| !shown.contains(&it.text)) {
            eprintln!("riverrun-bench: {}", it.text);
        }
        let mut lines = self.failure.as_deref().into_iter().chain([text]);
        lines.try_for_each(|it| report::print(&it, false))?;
        outcome
    }

    fn check(&self) -> Result<(), Error> {
        if self.failure.is_none() {
            interrupt::check()?;
        }
        findings::check(&[serde_json::to_value(self.result)?], Source::Measured)
    }
}

impl<R: fmt::Display> fmt::Display for Judged<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.failure.iter().chain(&self.verdict_text) {
            writeln!(f, "{line}")?;
        }
        self.result.fmt(f)
    }
}
