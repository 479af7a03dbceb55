//! Reads text files as editors save them, and YAML files that hold one mapping of scalars.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use crate::error::Error;

/// The size limit of a workload or driver file.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// A line number, starting at 1, and an error message.
pub(super) type ParseError = (usize, String);

/// Reads a file, without its byte order mark and with `\n` as the line ending.
pub(super) fn read_text(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes));
    let size = read.map_err(Error::file("read", path))?;
    let invalid = |problem| Error::Invalid(format!("{} {problem}", path.display()));
    if crate::units::count(size) > FILE_SIZE_MAX {
        return Err(invalid("is larger than 1 MiB"));
    }
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err(invalid("is encoded in UTF-16: save it as UTF-8"));
    }
    let text = String::from_utf8(bytes).map_err(|_| invalid("is not encoded in UTF-8"))?;
    // A driver file may have passwords, and a wrong indentation makes them a part of other values.
    perf::secrets::remember_within(&text);
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

pub(super) fn in_file(path: &Path) -> impl FnOnce(ParseError) -> Error {
    let file = path.display().to_string();
    |(line, message)| Error::Workload {
        file,
        line,
        message,
    }
}

/// One key of a mapping, and its value.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) value: String,
}

impl Entry {
    /// Returns the key in lower case, because people do not always keep the case of the original.
    pub(super) fn name(&self) -> String {
        self.key.to_ascii_lowercase()
    }

    pub(super) fn error(&self, problem: &str) -> ParseError {
        (self.line, format!("{}: {problem}", self.key.escape_debug()))
    }

    pub(super) fn expected(&self, what: &str) -> ParseError {
        self.error(&format!("expected {what}, not {:?}", self.value))
    }

    /// Parses a number, which may have underscores between its digits.
    pub(super) fn number<T: FromStr>(&self, what: &str) -> Result<T, ParseError> {
        self.value
            .trim()
            .replace('_', "")
            .parse()
            .map_err(|_| self.expected(what))
    }

    pub(super) fn flag(&self) -> Result<bool, ParseError> {
        match self.value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err(self.expected("true or false")),
        }
    }
}

/// Parses a document into its entries. Keys whose value is null are left out.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, ParseError> {
    let mut parser = Parser::new_from_str(text);
    let (mut entries, mut key, mut is_in_mapping) = (Vec::<Entry>::new(), None, false);
    let mut has_mapping = false;
    loop {
        let (event, marker) = parser.next_token().map_err(|error| {
            let line = error.marker().line();
            let lines = (1..).zip(text.lines());
            let mut nearby = lines.skip(line.saturating_sub(1)).take(2);
            match nearby.find(|(_, it)| it.contains('\t')) {
                Some((line, _)) => (line, "invalid YAML: use spaces instead of tabs".to_owned()),
                None => (line, format!("invalid YAML: {}", error.info())),
            }
        })?;
        match (event, key.take()) {
            (Event::StreamEnd, _) if has_mapping => return Ok(entries),
            (Event::StreamEnd, _) => return Err((1, "the file has no settings".to_owned())),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            (Event::MappingStart(..), _) if !has_mapping => {
                (has_mapping, is_in_mapping) = (true, true);
            }
            (Event::MappingEnd, _) => is_in_mapping = false,
            (Event::Scalar(name, ..), None) if is_in_mapping => key = Some((marker.line(), name)),
            (Event::Scalar(value, style, ..), named) => {
                let is_null =
                    style == TScalarStyle::Plain && ["", "~", "null"].contains(&value.as_str());
                match named {
                    _ if is_null => {}
                    None => return Err((marker.line(), "expected `key: value`".to_owned())),
                    Some((line, key)) => {
                        let entry = Entry { line, key, value };
                        if entries.iter().any(|it| it.name() == entry.name()) {
                            return Err(entry.error("the key appears twice"));
                        }
                        entries.push(entry);
                    }
                }
            }
            (_, Some((line, key))) => {
                return Err((
                    line,
                    format!("{}: expected a number or text", key.escape_debug()),
                ));
            }
            (_, None) => {
                return Err((
                    marker.line(),
                    "expected one document with lines of `key: value`".to_owned(),
                ));
            }
        }
    }
}
