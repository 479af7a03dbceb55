//! `compare` computes the ratio of one field over two sets of alternating runs.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use crate::args;
use crate::error::Error;
use crate::findings::Findings;
use crate::measured::Measured;
use crate::observations::Effect;
use crate::output::{Judged, Verdict};
use crate::report;
use crate::saved;
use crate::statistics::{Ratio, Spread};
use crate::verification;

#[derive(Debug, Serialize)]
struct Comparison {
    title: String,
    field: String,
    a: Spread,
    b: Spread,
    /// The ratio `a / b`. Absent if the figures cannot be compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    ratio: Option<Ratio>,
    /// Steal time, other programs' CPU time and elapsed time, each summed over all runs.
    steal_s: f64,
    other_cpu_s: f64,
    seconds: f64,
}

pub(crate) fn run(options: &args::Compare) -> Result<(), Error> {
    let a = saved::read(&options.a, Value::is_object)?;
    let b = saved::read(&options.b, Value::is_object)?;
    let values = |file: &Path, results: &[Value]| figures(file, results, &options.field);
    let (a_values, b_values) = (values(&options.a, &a)?, values(&options.b, &b)?);
    let unpaired = Error::Unpaired {
        a: a.len(),
        b: b.len(),
    };
    if a.len() != b.len() {
        return Err(unpaired);
    }
    let pairs: Vec<_> = a_values
        .iter()
        .copied()
        .zip(b_values.iter().copied())
        .collect();
    let (Some(a_spread), Some(b_spread)) = (Spread::of(&a_values), Spread::of(&b_values)) else {
        return Err(unpaired);
    };
    let [a, b] = [a, b].map(|it| Measured::all(&it));
    let sum = |field: fn(&Measured) -> Option<f64>| {
        let found = a.iter().chain(&b).filter_map(field);
        found.fold(0.0, |sum, value| sum + value)
    };
    let of_side = |runs: &[Measured], name| Findings::of_runs(&Vec::from_iter(runs)).about(name);
    let findings: Findings = [of_side(&a, "a"), of_side(&b, "b")].into_iter().collect();
    let ratio = findings
        .is_comparable()
        .then(|| Ratio::of(&pairs).ok_or(Error::NoRatio));
    let comparison = Comparison {
        title: options
            .title
            .clone()
            .unwrap_or_else(|| options.field.clone()),
        field: options.field.clone(),
        a: a_spread,
        b: b_spread,
        ratio: ratio.transpose()?,
        steal_s: sum(|it| it.machine.steal_s),
        other_cpu_s: sum(|it| it.machine.other_cpu_s),
        seconds: sum(|it| it.seconds),
    };
    let judged = Judged {
        verdict: verdict(&findings),
        failure: findings.failure(),
        result: &comparison,
        findings,
    };
    report::print(&judged, options.json)?;
    verification::check(judged.failure)
}

fn verdict(findings: &Findings) -> Option<Verdict> {
    let mut verdict = Verdict::of_comparison();
    if !findings.is_complete() {
        verdict.claim("The broker fell behind, so the figures cannot be compared.".to_owned());
    } else if findings.has(Effect::Doubtful) {
        verdict.claim("Doubtful, because the generator was late.".to_owned());
    }
    for it in findings.iter().filter(|it| it.effect != Effect::Failed) {
        verdict.reason(it);
    }
    verdict.unless_empty()
}

fn figures(file: &Path, results: &[Value], field: &str) -> Result<Vec<f64>, Error> {
    let figure = |(index, result): (usize, &Value)| {
        let value = result.pointer(field).and_then(Value::as_f64);
        value.ok_or_else(|| Error::MissingField {
            file: file.display().to_string(),
            line: index + 1,
            field: field.to_owned(),
        })
    };
    results.iter().enumerate().map(figure).collect()
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = |it: Spread| format!("{:.4} ({:.4}-{:.4})", it.median, it.min, it.max);
        writeln!(f, "{}", self.title)?;
        writeln!(f, "  a      {}", side(self.a))?;
        write!(f, "  b      {}", side(self.b))?;
        if let Some(ratio) = self.ratio {
            write!(f, "\n  ratio  {ratio:.3}")?;
        }
        if self.seconds == 0.0 {
            return Ok(());
        }
        write!(
            f,
            "\n  during {:.0} s: steal {:.2} s, other programs {:.2} CPU-s",
            self.seconds, self.steal_s, self.other_cpu_s
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(findings: &Findings) -> Option<String> {
        super::verdict(findings).map(|it| it.short())
    }

    #[test]
    fn fields_are_found_by_json_pointer() {
        let results = [json!({"broker": {"cpu_s": 2}}), json!({"broker": {}})];
        let file = Path::new("a.json");
        let found = figures(file, &results[..1], "/broker/cpu_s").unwrap();
        assert_eq!(found.len(), 1);
        assert!((found[0] - 2.0).abs() < f64::EPSILON);
        let missing = figures(file, &results, "/broker/cpu_s");
        assert!(matches!(missing, Err(Error::MissingField { line: 2, .. })));
    }

    #[test]
    fn runs_that_leave_out_records_cannot_be_compared() {
        let results = [
            json!({"unanswered_records": 0}),
            json!({"unanswered_records": 1}),
            json!({"unread_records": 1}),
            json!({"verification": {"dropped": 1}}),
        ];
        let is_refused = |it| {
            verdict(&Findings::of(&Measured::of(&it)))
                .is_some_and(|it| it.contains("cannot be compared"))
        };
        assert_eq!(results.map(is_refused), [false, true, true, true]);
    }

    #[test]
    fn invalid_runs_make_the_ratio_doubtful() {
        let results = [json!({"valid": true}), json!({"slip": {"valid": false}})];
        let results = results.each_ref().map(Measured::of);
        assert_eq!(verdict(&Findings::of(&results[0])), None);
        let sentence = verdict(&Findings::of_runs(&results.each_ref())).unwrap();
        assert!(sentence.starts_with("Doubtful") && sentence.contains("1 of 2 runs"));
    }
}
