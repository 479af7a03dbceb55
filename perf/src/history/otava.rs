//! Exports a history for Apache Otava, as one CSV file for each series and a configuration file.
//!
//! Otava also reads JSON, but then takes every increase for an improvement.

use std::fs;
use std::path::Path;

use perf::terminal::write_file;
use serde_json::{Map, json};

use super::series::{Origin, Point, Series};
use crate::error::Error;
use crate::figures::is_rate;
use crate::report::slug;

/// Writes `otava.yaml` and the CSV files to `dir`, which is created if necessary.
pub(crate) fn otava(all: &[Series], dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(Error::file(dir))?;
    let dir = dir.canonicalize().map_err(Error::file(dir))?;
    let mut tests = Map::new();
    for series in all {
        let metric = slug(&series.figure);
        let stem = format!("{}.{metric}", slug(&series.scenario));
        // Results from another processor are another series of the same figure.
        let mut name = stem.clone();
        for number in 2..=all.len() {
            if tests.contains_key(&name) {
                name = format!("{stem}.{number}");
            }
        }
        let file = dir.join(format!("{name}.csv"));
        let rows = rows(series);
        write_file(&file, &format!("time,commit,{metric}\n{rows}")).map_err(Error::file(&file))?;
        let direction = if is_rate(&series.figure) { 1 } else { -1 };
        let test = json!({
            "type": "csv",
            "file": file.to_string_lossy(),
            "time_column": "time",
            "attributes": ["commit"],
            "metrics": {metric: {"direction": direction}},
        });
        tests.insert(name, test);
    }
    let groups = json!({"all": tests.keys().collect::<Vec<_>>()});
    // JSON is valid YAML.
    let config = json!({"tests": tests, "test_groups": groups});
    let file = dir.join("otava.yaml");
    write_file(&file, &format!("{config:#}\n")).map_err(Error::file(&file))
}

/// Otava names the first commit after a step, so a base that already had the step gets a row too.
fn rows(series: &Series) -> String {
    let mut rows = String::new();
    for (index, point) in series.points.iter().enumerate() {
        let (base, cost) = &point.base;
        let mut changes = series.changes.iter().filter(|it| it.at == index);
        if changes.any(|it| matches!(&it.origin, Origin::Between(_, last) if last == base)) {
            rows.push_str(&row(point, base, *cost));
        }
        rows.push_str(&row(point, &point.revision, point.cost));
    }
    rows
}

fn row(point: &Point, commit: &str, cost: f64) -> String {
    let (hour, minute, second) = point.time.as_hms();
    let date = point.time.date();
    format!("{date}T{hour:02}:{minute:02}:{second:02}Z,{commit},{cost}\n")
}
