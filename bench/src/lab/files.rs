//! Writes results to where the options say.

use std::fmt;
use std::fs;
use std::path::Path;

use serde::Serialize;

use crate::args::Outputs;
use crate::error::Error;
use crate::output::{self, Row};

/// Writes a result to the requested files. Also prints it as text, unless the JSON goes to standard
/// output.
pub(crate) fn write<R: Serialize + fmt::Display>(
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
        write_file(path, &output::table(series))?;
    }
    if let Some(path) = &outputs.html {
        write_file(path, &output::page(&[serde_json::to_value(result)?])?)?;
    }
    Ok(())
}

pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    fs::write(path, text).map_err(|source| Error::System {
        doing: format!("cannot write {}", path.display()),
        source,
    })
}
