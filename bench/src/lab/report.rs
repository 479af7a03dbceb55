//! `report`: results of earlier runs on one page.

use std::fs;

use serde_json::Value;

use super::files::write_file;
use crate::args;
use crate::error::Error;
use crate::output;

/// Runs `report`, which combines earlier results in one HTML page.
pub(crate) fn run(options: &args::Report) -> Result<(), Error> {
    let mut results = Vec::new();
    for path in &options.results {
        let text = fs::read_to_string(path).map_err(|source| Error::System {
            doing: format!("cannot read {}", path.display()),
            source,
        })?;
        for (index, line) in text.lines().enumerate() {
            if line.trim().is_empty() {
                continue;
            }
            let result = serde_json::from_str::<Value>(line).ok();
            let result = result.filter(|it| it.get("work").is_some());
            results.push(result.ok_or_else(|| Error::NoResult {
                file: path.display().to_string(),
                line: index + 1,
            })?);
        }
    }
    if results.is_empty() {
        return Err(Error::Usage("the files hold no result"));
    }
    write_file(&options.html, &output::page(&results)?)
}
