//! Exports a history for Apache Otava, as one CSV file for each series and a configuration file.
//!
//! Otava also reads JSON, but then takes every increase for an improvement.

use std::fs;
use std::path::Path;

use serde_json::{Map, json};

use super::series::{Point, Series};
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
        let rows: String = series.points.iter().map(row).collect();
        fs::write(&file, format!("time,commit,{metric}\n{rows}")).map_err(Error::file(&file))?;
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
    fs::write(&file, format!("{config:#}\n")).map_err(Error::file(&file))
}

fn row(point: &Point) -> String {
    let (hour, minute, second) = point.time.as_hms();
    let (date, commit, cost) = (point.time.date(), &point.revision, point.cost);
    format!("{date}T{hour:02}:{minute:02}:{second:02}Z,{commit},{cost}\n")
}
