//! Reads the results that earlier commands saved as JSON.

use std::fs;
use std::path::Path;

use serde_json::{Deserializer, Value};

use crate::error::Error;
use crate::identity;

/// Reads any number of results, or arrays of results, in any layout. Each must satisfy `is_result`.
pub(crate) fn read(path: &Path, is_result: fn(&Value) -> bool) -> Result<Vec<Value>, Error> {
    let text = fs::read_to_string(path).map_err(Error::file("read", path))?;
    let mut results = parse(&text, is_result).map_err(|line| Error::InvalidResult {
        file: path.display().to_string(),
        line,
    })?;
    results.iter_mut().for_each(hide_secrets);
    Ok(results)
}

/// Fails with the line on which the first invalid value starts.
fn parse(text: &str, is_result: fn(&Value) -> bool) -> Result<Vec<Value>, usize> {
    let mut values = Deserializer::from_str(text).into_iter();
    let mut results = Vec::new();
    loop {
        let start = text.len() - text[values.byte_offset()..].trim_start().len();
        match values.next() {
            None => return Ok(results),
            Some(Ok(Value::Array(all))) if all.iter().all(is_result) => results.extend(all),
            Some(Ok(value)) if is_result(&value) => results.push(value),
            Some(_) => return Err(text[..start].matches('\n').count() + 1),
        }
    }
}

/// Returns the elements of an array, and none for any other value.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Removes the secrets from the command lines of a result and its runs.
fn hide_secrets(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(command)) = fields.get_mut("command") {
                *command = identity::without_secrets(command);
            }
            fields.values_mut().for_each(hide_secrets);
        }
        Value::Array(all) => all.iter_mut().for_each(hide_secrets),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_may_be_lines_or_pretty_printed_or_in_an_array() {
        let count = |text| parse(text, Value::is_object).map(|it| it.len());
        assert_eq!(count("{}\n\n{\n  \"a\": 1\n}\n[{}, {}]\n"), Ok(4));
        assert_eq!(count("{\n}\n\n7\n"), Err(4));
        assert_eq!(count("{}\n{\"a\":\n"), Err(2));
    }
}
