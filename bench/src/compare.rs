//! `compare` computes the ratio of one field over two sets of alternating runs.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use crate::args;
use crate::error::Error;
use crate::output::is_behind;
use crate::report;
use crate::saved;
use crate::statistics::{Ratio, Spread};
use crate::verification::{self, Judged};

#[derive(Debug, Serialize)]
struct Comparison {
    title: String,
    field: String,
    a: Spread,
    b: Spread,
    /// The ratio `a / b`.
    ratio: Ratio,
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
    let sum = |field: &str| {
        let both = a.iter().chain(&b);
        let found = both.filter_map(|it| it.pointer(field)?.as_f64());
        found.fold(0.0, |sum, value| sum + value)
    };
    let comparison = Comparison {
        title: options
            .title
            .clone()
            .unwrap_or_else(|| options.field.clone()),
        field: options.field.clone(),
        a: a_spread,
        b: b_spread,
        ratio: Ratio::of(&pairs).ok_or(Error::NoRatio)?,
        steal_s: sum("/machine/steal_s"),
        other_cpu_s: sum("/machine/other_cpu_s"),
        seconds: sum("/seconds"),
    };
    let judged = Judged {
        verdict: doubt(a.iter().chain(&b)),
        failure: verification::recorded_failures(a.iter().chain(&b)),
        result: &comparison,
    };
    report::print(&judged, options.json)?;
    verification::check(judged.failure)
}

fn doubt<'a>(results: impl Iterator<Item = &'a Value> + Clone) -> Option<String> {
    let behind = results.clone().filter(|it| is_behind(it)).count();
    if behind > 0 {
        return Some(format!(
            "The broker fell behind in {behind} of the runs, so the figures cannot be compared."
        ));
    }
    let late = results.filter(|it| it["valid"] == false || it["slip"]["valid"] == false);
    let count = late.count();
    (count > 0).then(|| format!("Doubtful, because the generator was late in {count} of the runs."))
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
        writeln!(f, "  b      {}", side(self.b))?;
        write!(f, "  ratio  {:.3}", self.ratio)?;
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
        let sentence = doubt(results.iter()).unwrap();
        assert!(sentence.contains("fell behind in 3 of the runs"));
    }

    #[test]
    fn invalid_runs_make_the_ratio_doubtful() {
        let results = [json!({"valid": true}), json!({"slip": {"valid": false}})];
        assert_eq!(doubt(results[..1].iter()), None);
        assert!(doubt(results.iter()).unwrap().contains("in 1 of the runs"));
    }
}
