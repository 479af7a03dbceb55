//! Typed access to a TOML document, in which every value knows its line.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};
use toml_parser::lexer::TokenKind;

use super::manifest::{Line, Located, Mistake};

/// The limits of a file, which keep the parser within 512 MiB. It takes about 100 bytes for a token,
/// and over 2 KiB for a table.
const TOKENS_MAX: usize = 1_500_000;
const TABLES_MAX: usize = 120_000;

/// The longest key, together with the names of the tables that it is in.
const KEY_LENGTH_MAX: usize = 255;

/// The keys of a table that have not been taken yet. Those of nested tables are joined with dots,
/// so that a config's name needs no quotes.
#[derive(Debug)]
pub(super) struct Fields {
    pub(super) line: Line,
    left: BTreeMap<String, Located<Value>>,
    /// The keys that were asked for, which an error suggests.
    known: Vec<String>,
}

#[derive(Debug)]
enum Value {
    /// A string, or any other scalar as it is written.
    Text(String),
    List(Vec<Located<Self>>),
    Table(Fields),
}

impl Fields {
    pub(super) fn parse(text: &str, file: usize) -> Result<Self, Mistake> {
        check_size(text).map_err(|reason| Line { file, number: 1 }.mistake(reason))?;
        let line_ends = text.match_indices('\n').map(|it| it.0).collect();
        let source = Source {
            text,
            file,
            line_ends,
        };
        let document = DeTable::parse(text).map_err(|error| {
            let line = source.line(error.span().map_or(0, |it| it.start));
            // Text from a web page has characters that look like spaces or quotes.
            let mut characters = text
                .lines()
                .nth(line.number - 1)
                .unwrap_or_default()
                .chars();
            let odd = characters.find(|&it| !it.is_ascii() || it == '`');
            let hint = odd.map(|it| format!("; the line has the character {it:?}"));
            let hint = hint.unwrap_or_default();
            line.mistake(format!("invalid TOML: {}{hint}", error.message()))
        })?;
        source.table(source.line(0), document.get_ref())
    }

    pub(super) fn line_of(&self, key: &str) -> Option<Line> {
        self.left.get(key).map(|it| it.line)
    }

    pub(super) fn text(&mut self, key: &str) -> Result<Option<Located<String>>, Mistake> {
        self.take(key).map(|it| scalar(key, it)).transpose()
    }

    /// Takes one value, or a list of them.
    pub(super) fn texts(&mut self, key: &str) -> Result<Vec<Located<String>>, Mistake> {
        let found = self.take(key);
        found.map_or(Ok(Vec::new()), |it| scalars(key, it))
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<bool, Mistake> {
        self.text(key)?.map_or(Ok(false), |it| {
            let invalid = |_| it.line.mistake(format!("{key} must be true or false"));
            it.value.parse().map_err(invalid)
        })
    }

    pub(super) fn tables(&mut self, key: &str) -> Result<Option<Vec<Self>>, Mistake> {
        let invalid = |line: Line| line.mistake(format!("start each entry with [[{key}]]"));
        let prefix = format!("{key}.");
        if let Some((_, nested)) = self.left.iter().find(|it| it.0.starts_with(&prefix)) {
            return Err(invalid(nested.line));
        }
        let Some(found) = self.take(key) else {
            return Ok(None);
        };
        let Value::List(items) = found.value else {
            return Err(invalid(found.line));
        };
        let table = |item: Located<Value>| match item.value {
            Value::Table(fields) => Ok(fields),
            _ => Err(invalid(item.line)),
        };
        let tables: Result<_, _> = items.into_iter().map(table).collect();
        tables.map(Some)
    }

    /// Takes all values of a nested table. A list becomes its items with commas between them.
    pub(super) fn nested(&mut self, key: &str) -> Result<Vec<(String, Located<String>)>, Mistake> {
        if let Some(found) = self.take(key)
            && !matches!(found.value, Value::Table(_))
        {
            return Err(found.line.mistake(format!("{key} must be a table")));
        }
        let prefix = format!("{key}.");
        let mut values = Vec::new();
        for (name, found) in self.left.extract_if(.., |it, _| it.starts_with(&prefix)) {
            let line = found.line;
            let items = scalars(&name, found)?.into_iter().map(|it| it.value);
            let joined = items.collect::<Vec<_>>().join(",");
            values.push((name[prefix.len()..].to_owned(), line.with(joined)));
        }
        Ok(values)
    }

    /// Fails if a key is left, so that a misspelled one is never ignored.
    pub(super) fn finish(&self) -> Result<(), Mistake> {
        let first = self.left.iter().min_by_key(|it| it.1.line);
        first.map_or(Ok(()), |(key, found)| {
            let reason = format!("unknown key {key:?}; use {}", self.known.join(", "));
            Err(found.line.mistake(reason))
        })
    }

    fn take(&mut self, key: &str) -> Option<Located<Value>> {
        self.known.push(key.to_owned());
        self.left.remove(key)
    }
}

/// Counts what the parser would allocate for, without allocating.
fn check_size(text: &str) -> Result<(), String> {
    let (mut tables, mut previous) = (0, TokenKind::Newline);
    for (tokens, token) in toml_parser::Source::new(text).lex().enumerate() {
        let kind = token.kind();
        let opens = matches!(kind, TokenKind::LeftSquareBracket if previous != kind);
        tables +=
            usize::from(opens || matches!(kind, TokenKind::Dot | TokenKind::LeftCurlyBracket));
        previous = kind;
        if tokens >= TOKENS_MAX || tables > TABLES_MAX {
            return Err(format!(
                "the file has more than {TOKENS_MAX} tokens, or more than {TABLES_MAX} tables, lists and dots in keys; split it into a folder of files"
            ));
        }
    }
    Ok(())
}

fn scalar(key: &str, found: Located<Value>) -> Result<Located<String>, Mistake> {
    match found.value {
        Value::Text(text) => Ok(found.line.with(text)),
        _ => Err(found.line.mistake(format!("{key} must be a single value"))),
    }
}

fn scalars(key: &str, found: Located<Value>) -> Result<Vec<Located<String>>, Mistake> {
    match found.value {
        Value::List(items) => items.into_iter().map(|it| scalar(key, it)).collect(),
        _ => Ok(vec![scalar(key, found)?]),
    }
}

/// The text of a document. The TOML parser limits its depth, and so the recursion here.
struct Source<'a> {
    text: &'a str,
    file: usize,
    line_ends: Vec<usize>,
}

impl Source<'_> {
    fn line(&self, position: usize) -> Line {
        let number = 1 + self.line_ends.partition_point(|&end| end < position);
        Line {
            file: self.file,
            number,
        }
    }

    fn table(&self, line: Line, table: &DeTable<'_>) -> Result<Fields, Mistake> {
        let mut left = BTreeMap::new();
        for (key, value) in table {
            let key = key.get_ref();
            let found = self.value(value)?;
            let longest = match &found.value {
                Value::Table(nested) => nested.left.keys().map(|it| it.len() + 1).max(),
                _ => None,
            };
            if key.len() + longest.unwrap_or(0) > KEY_LENGTH_MAX {
                let reason = format!("a key is longer than {KEY_LENGTH_MAX} bytes");
                return Err(found.line.mistake(reason));
            }
            let entries = match found.value {
                Value::Table(nested) if !nested.left.is_empty() => (nested.left.into_iter())
                    .map(|(name, it)| (format!("{key}.{name}"), it))
                    .collect(),
                _ => vec![(key.to_string(), found)],
            };
            for (name, found) in entries {
                if left.contains_key(&name) {
                    return Err(found.line.mistake(format!("{name} is set twice")));
                }
                left.insert(name, found);
            }
        }
        let known = Vec::new();
        Ok(Fields { line, left, known })
    }

    fn value(&self, value: &toml::Spanned<DeValue<'_>>) -> Result<Located<Value>, Mistake> {
        let line = self.line(value.span().start);
        Ok(line.with(match value.get_ref() {
            DeValue::String(text) => Value::Text(text.to_string()),
            DeValue::Table(table) => Value::Table(self.table(line, table)?),
            DeValue::Array(items) => {
                let items: Result<_, _> = items.iter().map(|it| self.value(it)).collect();
                Value::List(items?)
            }
            _ => Value::Text(self.text.get(value.span()).unwrap_or_default().to_owned()),
        }))
    }
}
