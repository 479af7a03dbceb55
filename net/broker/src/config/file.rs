//! Reading keys: a TOML file, or `key=value` from the command line. Every error says where it is.
//!
//! What people type from habit is taken where it has one meaning: names in any case and with `_` or `-`,
//! values without quotes, numbers in quotes. Then every value goes through [`Key::read`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use controller::ConfigRefusal;
use toml::de::{DeTable, DeValue};

use super::advice;
use super::key::{Key, UnknownKey};
use super::kind::{InvalidValue, Kind, Unit};
use super::node::{self, NodeConfig};

/// Where a key was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this line of the file, counted from 1.
    Line(usize),
    /// In a variable of the environment.
    Environment,
    /// On the command line.
    Setting,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Environment => f.write_str("environment"),
            Self::Setting => f.write_str("--set"),
        }
    }
}

/// Why a configuration is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NodeConfigError {
    /// The file is no text.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The file is not TOML.
    #[error("line {line}: {}", .error.message())]
    Syntax {
        /// Where, counted from 1.
        line: usize,
        /// What the parser found. Shown above, so that it is not a source.
        error: Box<toml::de::Error>,
    },
    /// No such key.
    #[error("{place}: {unknown}")]
    Unknown {
        place: Location,
        /// What was meant, perhaps.
        unknown: UnknownKey,
    },
    /// A key that is not ours, of which we know what stands for it.
    #[error("{place}: riverrun has no key {name}; {advice}")]
    Foreign {
        place: Location,
        /// The key.
        name: String,
        /// What to write instead.
        advice: String,
    },
    /// A file that sets one key in two places.
    #[error("{place}: {key} is already set on {first}")]
    Twice {
        place: Location,
        key: &'static str,
        /// Where it was set first.
        first: Location,
    },
    /// A value that the key cannot have.
    #[error("{place}: {key} = {typed}: {refusal}{}", way_out(*.unit, .refusal))]
    Refused {
        place: Location,
        key: &'static str,
        /// The value as it was typed.
        typed: String,
        /// Why.
        refusal: InvalidValue,
        /// What the key counts.
        unit: Unit,
    },
    /// A list where one value is wanted, or one inside a list.
    #[error("{place}: {key} takes {}", if *.is_list { "a list of values" } else { "one value, not a list" })]
    Nested {
        place: Location,
        key: &'static str,
        /// Whether the key takes a list.
        is_list: bool,
    },
    /// Something that protects data, and that there is not.
    #[error("{place}: {name} = {typed}: {why}")]
    Unprotected {
        place: Location,
        name: String,
        typed: String,
        why: String,
    },
    /// An address to tell that no listener has.
    #[error("advertised = {name}://...: listen has no listener called {name}; it has {known}")]
    NoListener {
        name: String,
        /// The listeners that there are.
        known: String,
    },
    /// A setting that is not `key=value`.
    #[error("--set expects key=value, found {text:?}")]
    NotKeyValue { text: String },
}

/// Says how a number may be written.
fn way_out(unit: Unit, refusal: &InvalidValue) -> &'static str {
    match (refusal, unit) {
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Bytes) => {
            "; use bytes, or a size such as 256MiB or 1.5GB"
        }
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Milliseconds) => {
            "; use milliseconds, or a time such as 7d or 90s"
        }
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Minutes) => {
            "; use minutes, or a time such as 7d or 36h"
        }
        _ => "",
    }
}

/// What somebody set, as Kafka's text, by key.
pub(super) type Given = BTreeMap<&'static str, String>;

impl NodeConfig {
    /// Reads the bytes of a configuration file, as [`NodeConfig::parse`] its text.
    pub fn read<S: AsRef<str>>(file: &[u8], settings: &[S]) -> Result<Self, NodeConfigError> {
        Self::parse(&decode(file)?, settings)
    }

    /// Reads a configuration file, and lets `key=value` settings override it, later ones earlier
    /// ones.
    ///
    /// *Errors*: the first one in the file, else the first one of the settings.
    pub fn parse<S: AsRef<str>>(toml: &str, settings: &[S]) -> Result<Self, NodeConfigError> {
        let mut given = read(toml)?;
        self::settings(&mut given, settings)?;
        Self::from_checked(given)
    }

    /// Makes a configuration of values that are right each by itself.
    pub(super) fn from_checked(given: Given) -> Result<Self, NodeConfigError> {
        let config = Self::from_given(given);
        let is_known = |name: &str| config.listen.iter().any(|it| it.name == name);
        if let Some(told) = config.advertised.iter().find(|it| !is_known(&it.name)) {
            let known: Vec<&str> = config.listen.iter().map(|it| it.name.as_str()).collect();
            return Err(NodeConfigError::NoListener {
                name: told.name.clone(),
                known: known.join(", "),
            });
        }
        Ok(config)
    }
}

/// Adds `key=value` settings, which override what is there.
pub(super) fn settings<S: AsRef<str>>(
    given: &mut Given,
    settings: &[S],
) -> Result<(), NodeConfigError> {
    for setting in settings {
        let (name, text) = read_setting(setting.as_ref())?;
        given.insert(name, text);
    }
    Ok(())
}

/// Reads a file.
pub(super) fn read(toml: &str) -> Result<Given, NodeConfigError> {
    let toml = with_quotes(toml)?;
    let document = DeTable::parse(&toml).map_err(|error| syntax(&toml, error))?;
    let (mut given, mut places) = (Given::new(), BTreeMap::new());
    for leaf in leaves(document.get_ref()) {
        let place = Location::Line(line(&toml, leaf.position));
        let key = find(place, &leaf.name, leaf.value)?;
        let text = check(place, key, &text(place, key, leaf.value)?)?;
        if let Some(first) = places.insert(key.name, place) {
            let key = key.name;
            return Err(NodeConfigError::Twice { place, key, first });
        }
        given.insert(key.name, text);
    }
    Ok(given)
}

/// Reads `key=value` of the command line.
fn read_setting(setting: &str) -> Result<(&'static str, String), NodeConfigError> {
    let Some((name, text)) = setting.split_once('=') else {
        let text = setting.to_owned();
        return Err(NodeConfigError::NotKeyValue { text });
    };
    let (name, text) = (name.trim(), unquoted(text.trim()));
    let value = DeValue::String(text.into());
    let key = find(Location::Setting, name, &value)?;
    Ok((key.name, check(Location::Setting, key, text)?))
}

/// Takes off the quotes that a value needs in the file, and not behind `--set`.
pub(super) fn unquoted(text: &str) -> &str {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// Puts quotes around the values of a file that lack them, one at each error of the parser.
fn with_quotes(toml: &str) -> Result<Cow<'_, str>, NodeConfigError> {
    let mut toml = Cow::Borrowed(toml);
    // A file with more such lines than keys sets one twice.
    for _ in node::keys() {
        let Err(error) = DeTable::parse(&toml) else {
            break;
        };
        let position = error.span().map_or(0, |span| span.start);
        let Some(quoted) = quoted(&toml, position) else {
            return Err(syntax(&toml, error));
        };
        toml = Cow::Owned(quoted);
    }
    Ok(toml)
}

fn syntax(toml: &str, error: toml::de::Error) -> NodeConfigError {
    NodeConfigError::Syntax {
        line: line(toml, error.span().map_or(0, |span| span.start)),
        error: Box::new(error),
    }
}

/// Returns a name as the tables have it.
pub(super) fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

fn find(place: Location, name: &str, value: &DeValue<'_>) -> Result<&'static Key, NodeConfigError> {
    let folded = folded(name);
    if let Some(key) = node::find(&folded) {
        return Ok(key);
    }
    let typed = scalar(value).unwrap_or_default();
    let name = name.to_owned();
    if let Some(advice) = advice::instead(&folded, &typed) {
        return Err(NodeConfigError::Foreign {
            place,
            name,
            advice,
        });
    }
    let nearest = advice::nearest_key(&folded);
    let unknown = UnknownKey { name, nearest };
    Err(NodeConfigError::Unknown { place, unknown })
}

pub(super) fn check(place: Location, key: &Key, typed: &str) -> Result<String, NodeConfigError> {
    key.read(typed).map_err(|refusal| NodeConfigError::Refused {
        place,
        key: key.name,
        typed: typed.to_owned(),
        refusal,
        unit: key.unit,
    })
}

/// A value that is no table, with the dotted name that leads to it.
struct Leaf<'a> {
    name: String,
    position: usize,
    value: &'a DeValue<'a>,
}

/// Lists what a document sets, in the order of the file.
fn leaves<'a>(document: &'a DeTable<'a>) -> Vec<Leaf<'a>> {
    let mut leaves = Vec::new();
    let mut tables = vec![(String::new(), document)];
    while let Some((prefix, table)) = tables.pop() {
        for (key, value) in table {
            let name = format!("{prefix}{}", key.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) => tables.push((format!("{name}."), inner)),
                value => leaves.push(Leaf {
                    name,
                    position: key.span().start,
                    value,
                }),
            }
        }
    }
    leaves.sort_by_key(|leaf| leaf.position);
    leaves
}

/// Returns a TOML value as the text that `--set` would have.
fn text<'a>(
    place: Location,
    key: &'static Key,
    value: &'a DeValue<'_>,
) -> Result<Cow<'a, str>, NodeConfigError> {
    let is_list = matches!(
        key.kind,
        Kind::List(_) | Kind::Listeners(_) | Kind::Paths { .. } | Kind::Voters
    );
    let one = match value {
        DeValue::Array(items) if is_list => {
            let items = items.iter().map(|item| scalar(item.get_ref()));
            // A comma inside an item would make two of it.
            let items = items.map(|item| item.filter(|item| !item.contains(',')));
            let items: Option<Vec<_>> = items.collect();
            items.map(|items| items.join(",").into())
        }
        value => scalar(value),
    };
    let key = key.name;
    one.ok_or(NodeConfigError::Nested {
        place,
        key,
        is_list,
    })
}

/// Returns the text of a TOML value that is no array and no table.
fn scalar<'a>(value: &'a DeValue<'_>) -> Option<Cow<'a, str>> {
    match value {
        DeValue::String(text) => Some(text.as_ref().into()),
        DeValue::Integer(number) => {
            let decimal = i64::from_str_radix(number.as_str(), number.radix());
            Some(decimal.map_or_else(|_| number.as_str().into(), |it| it.to_string().into()))
        }
        DeValue::Float(number) => Some(number.as_str().into()),
        DeValue::Boolean(value) => Some(value.to_string().into()),
        DeValue::Datetime(date) => Some(date.to_string().into()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// Returns the line of a byte position, counted from 1.
fn line(text: &str, position: usize) -> usize {
    let before = text.as_bytes().iter().take(position);
    1 + before.filter(|&&byte| byte == b'\n').count()
}

/// Puts quotes around the value on the line of a position, if it is text without any; `None`: it is
/// something else.
fn quoted(toml: &str, position: usize) -> Option<String> {
    let before = toml.get(..position)?;
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = toml.get(start..)?.lines().next()?;
    let (key, rest) = line.split_once('=')?;
    // A comment follows a blank: an address may hold a `#`.
    let value = rest.split(" #").next().unwrap_or(rest).trim();
    if value.is_empty() || key.contains('#') || !value.chars().all(is_bare) {
        return None;
    }
    let behind = toml.get(start + line.len()..)?;
    let before = toml.get(..start)?;
    Some(format!("{before}{key}= '{value}'{behind}"))
}

/// Whether a letter may stand in a value without quotes. Quotes of any kind may not, nor what opens a
/// list, a table or an escape.
fn is_bare(letter: char) -> bool {
    letter.is_alphanumeric() || " ./:_-+*,;@%$~#()&=".contains(letter)
}

/// Why a file is no text that we read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// Some bytes are not UTF-8.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// Where the first ones are, counted from 1.
        line: usize,
    },
    /// It begins as UTF-16 and goes on as something else.
    #[error("the file is broken UTF-16: save it as UTF-8")]
    BrokenUtf16,
    /// Every other byte is zero, or three of four.
    #[error("the file looks like UTF-16 or UTF-32: save it as UTF-8")]
    Wide,
}

/// Returns the text of a file without its byte-order mark.
pub(super) fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, []) = bytes.as_chunks::<2>() else {
            return Err(NotText::BrokenUtf16);
        };
        let units: Vec<u16> = units.iter().copied().map(unit).collect();
        String::from_utf16(&units).map_err(|_| NotText::BrokenUtf16)
    };
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] => Err(NotText::Wide),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => utf8(text),
    }?;
    if text.contains('\0') {
        return Err(NotText::Wide);
    }
    Ok(text)
}

fn utf8(bytes: &[u8]) -> Result<String, NotText> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => {
            let before = bytes.iter().take(error.valid_up_to());
            let line = 1 + before.filter(|&&byte| byte == b'\n').count();
            Err(NotText::NotUtf8 { line })
        }
    }
}

/// Something that was said and has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ignored {
    pub place: Location,
    /// What somebody wanted to set.
    pub name: String,
    pub why: String,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} has no effect: {}",
            self.place, self.name, self.why
        )
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn text_without_quotes_gets_them_on_its_line_alone() {
        let toml = "a = 1\r\nb=/c d:1 # e\nf = 2";
        let want = "a = 1\r\nb= '/c d:1'\nf = 2";
        for position in [7, 9, 15] {
            assert_eq!(quoted(toml, position).as_deref(), Some(want), "{position}");
        }
        assert_eq!(quoted("a=b", 3).as_deref(), Some("a= 'b'"));
    }

    #[test]
    fn what_has_quotes_or_a_structure_is_left_alone() {
        for toml in [
            "",
            "a",
            "a=",
            "a= # b",
            "# a=b",
            "a='b",
            "a=\"b",
            "a=\u{201c}b\u{201d}",
            "a=[b",
            "a={b",
            "a=b\\c",
            "a=b\u{a0}c",
            "a=\u{0}",
        ] {
            assert_eq!(quoted(toml, 0), None, "{toml:?}");
        }
        assert_eq!(quoted("a=b", 9), None);
    }

    const TEXT: &str = "rack = 'Gr\u{fc}n'\r\nnode.id = 1\n";

    fn wide(unit: fn(u16) -> [u8; 2], mark: bool) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter()
            .chain(TEXT.encode_utf16())
            .flat_map(unit)
            .collect()
    }

    #[test]
    fn what_editors_save_is_read() {
        for bytes in [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            wide(u16::to_le_bytes, true),
            wide(u16::to_be_bytes, true),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn what_is_no_text_is_named() {
        let latin = b"node.id = 1\nrack = 'Gr\xfcn'\n";
        assert_eq!(decode(latin), Err(NotText::NotUtf8 { line: 2 }));
        let mut odd = wide(u16::to_le_bytes, true);
        odd.pop();
        assert_eq!(decode(&odd), Err(NotText::BrokenUtf16));
        let ascii: Vec<u8> = "node.id = 1"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(decode(&ascii), Err(NotText::Wide));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(NotText::Wide));
    }
}
