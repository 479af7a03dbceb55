//! Reads keys from a TOML file and from `key=value` settings. Errors include their location.
//!
//! The parser is lenient where the meaning is unambiguous: names may be in any case and use `_` or
//! `-`, strings may be unquoted, and numbers may be quoted. [`Key::read`] then validates each
//! value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::ops::{Deref, DerefMut, Range};

use sasl::providers;
use toml::de::{DeTable, DeValue};

use super::advice;
pub use super::error::{EncodingError, Ignored, Location, NodeConfigError};
use super::key::{Key, UnknownKey};
pub(super) use super::key::{normalized, unquoted};
use super::kind::Kind;
use super::node::{self, NodeConfig};
use super::placeholders::{RawSetting, Resolver};
use super::proxies;
use super::secrets::shown_name;
use super::security::{self, GivenSecurity, is_security_name};

/// The explicitly set values, by key, in Kafka's text format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Given {
    keys: BTreeMap<&'static str, String>,
    /// These are checked last, because their meaning depends on the listeners.
    pub(super) security: GivenSecurity,
    /// Whether each address in `listen` has a name, which its checked text does not show.
    names_listeners: bool,
    /// A warning for each key whose value was out of reach.
    adjusted: BTreeMap<&'static str, String>,
    /// The warning for each key whose value has two readings.
    ambiguities: BTreeMap<&'static str, String>,
}

impl Given {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Checks a value, and records it in place of an earlier one.
    pub(super) fn set(
        &mut self,
        location: Location,
        key: &Key,
        typed: &str,
    ) -> Result<(), NodeConfigError> {
        let text = if let Some(nearest) = key.nearest_reachable(typed) {
            let warning = format!("{location}: {} = {typed}: {nearest}", key.name);
            self.adjusted.insert(key.name, warning);
            nearest.value().to_string()
        } else {
            self.adjusted.remove(key.name);
            check(location, key, typed)?
        };
        self.keys.insert(key.name, text);
        if key.name == "listen" {
            self.names_listeners = typed.split(',').all(|it| it.contains("://"));
        }
        self.ambiguities.remove(key.name);
        if let Some(found) = key.unit.ambiguity(typed) {
            let warning = format!("{location}: {}: {}", key.name, found.warning());
            self.ambiguities.insert(key.name, warning);
        }
        Ok(())
    }

    pub(super) fn ambiguities(&self) -> Vec<String> {
        let own = self.ambiguities.values().cloned();
        own.chain(self.security.ambiguities()).collect()
    }
}

impl Deref for Given {
    type Target = BTreeMap<&'static str, String>;

    fn deref(&self) -> &Self::Target {
        &self.keys
    }
}

impl DerefMut for Given {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.keys
    }
}

impl NodeConfig {
    /// Decodes a configuration file and parses it with [`NodeConfig::parse`].
    pub fn read<S: AsRef<str>>(file: &[u8], settings: &[S]) -> Result<Self, NodeConfigError> {
        Self::parse(&decode(file)?, settings)
    }

    /// Parses a configuration file and applies `key=value` settings on top. Later settings override
    /// earlier ones. Only [`NodeConfig::load`] has config providers.
    ///
    /// Returns the first error in the file or, if there is none, the first error in the settings.
    pub fn parse<S: AsRef<str>>(toml: &str, settings: &[S]) -> Result<Self, NodeConfigError> {
        let resolver = Resolver::default();
        let mut given = read(toml, &resolver)?;
        self::settings(&mut given, settings, &resolver)?;
        Self::from_checked(given)
    }

    /// Builds a configuration from individually valid values, and checks that they are consistent.
    pub(super) fn from_checked(given: Given) -> Result<Self, NodeConfigError> {
        let mut config = Self::from_given(given.keys);
        config.adjusted = given.adjusted;
        config.names_listeners = given.names_listeners;
        let promised = given.security.first_protection();
        config.security = given.security.check(&config.listen)?;
        config.check_omissions(promised)?;
        if config.is_broker() {
            config.security.check_requirements()?;
        }
        let super_users = config.super_users.iter().flat_map(|it| it.split(';'));
        let mut super_users = super_users.map(str::trim).filter(|it| !it.is_empty());
        if let Some(entry) = super_users.find(|it| !it.contains(':')) {
            let entry = entry.to_owned();
            return Err(NodeConfigError::SuperUser { entry });
        }
        let is_known = |name: &str| config.listen.iter().any(|it| it.name == name);
        if let Some(advertised) = config.advertised.iter().find(|it| !is_known(&it.name)) {
            let known: Vec<&str> = config.listen.iter().map(|it| it.name.as_str()).collect();
            return Err(NodeConfigError::NoListener {
                name: advertised.name.clone(),
                known: known.join(", "),
            });
        }
        proxies::check(&config.proxy_sources, &config.listen)
            .map_err(|it| NodeConfigError::Proxies(Box::new(it)))?;
        config.check_remote_store()?;
        Ok(config)
    }
}

/// Applies `key=value` settings, overriding existing values.
pub(super) fn settings<S: AsRef<str>>(
    given: &mut Given,
    settings: &[S],
    resolver: &Resolver,
) -> Result<(), NodeConfigError> {
    for setting in settings {
        let Some((name, value)) = setting.as_ref().split_once('=') else {
            let text = shown_name(setting.as_ref(), false);
            return Err(NodeConfigError::NotKeyValue { text });
        };
        let (location, name) = (Location::Setting, name.trim());
        if providers::is_setting(name) {
            continue;
        }
        let value = resolver.resolve(location, name, value)?;
        if is_security_name(&normalized(name)) {
            given.security.set(location, name, &value);
        } else {
            let text = unquoted(value.trim());
            let key = find(location, name, &DeValue::String(text.into()))?;
            given.set(location, key, text)?;
        }
    }
    Ok(())
}

/// Returns the settings of config providers in a TOML file.
pub(super) fn provider_settings(toml: &str) -> Result<Vec<RawSetting>, NodeConfigError> {
    let toml = with_quotes(toml)?;
    let document = DeTable::parse(&toml).map_err(|error| syntax(&toml, &error))?;
    let leaves = leaves(document.get_ref()).into_iter();
    let setting = |leaf: Leaf<'_>| {
        let location = Location::Line(line(&toml, leaf.position));
        let value = verbatim(location, &leaf, &toml)?;
        let name = leaf.name;
        Ok(RawSetting {
            location,
            name,
            value,
        })
    };
    leaves
        .filter(|it| providers::is_setting(&it.name))
        .map(setting)
        .collect()
}

/// Parses a TOML file.
pub(super) fn read(toml: &str, resolver: &Resolver) -> Result<Given, NodeConfigError> {
    let toml = with_quotes(toml)?;
    let document = DeTable::parse(&toml).map_err(|error| syntax(&toml, &error))?;
    let (mut given, mut locations) = (Given::new(), BTreeMap::new());
    for leaf in leaves(document.get_ref()) {
        let location = Location::Line(line(&toml, leaf.position));
        if providers::is_setting(&leaf.name) {
            continue;
        }
        if is_security_name(&normalized(&leaf.name)) {
            read_security(&mut given, location, &leaf, &toml, resolver)?;
            continue;
        }
        let key = find(location, &leaf.name, leaf.value)?;
        let typed = resolver.resolve(location, key.name, &text(location, key, leaf.value)?)?;
        given.set(location, key, &typed)?;
        if let Some(first) = locations.insert(key.name, location) {
            let key = key.name;
            return Err(NodeConfigError::Duplicate {
                location,
                key,
                first,
            });
        }
    }
    Ok(given)
}

/// Records a security setting.
fn read_security(
    given: &mut Given,
    location: Location,
    leaf: &Leaf<'_>,
    toml: &str,
    resolver: &Resolver,
) -> Result<(), NodeConfigError> {
    let value = resolver.resolve(location, &leaf.name, &verbatim(location, leaf, toml)?)?;
    match given.security.set(location, &leaf.name, &value) {
        Some(first) => Err(leaf.error(location, format!("it is already set on {first}"))),
        None => Ok(()),
    }
}

/// Returns a value as text. A password that looks like a number keeps its spelling.
fn verbatim(location: Location, leaf: &Leaf<'_>, toml: &str) -> Result<String, NodeConfigError> {
    let value = match leaf.value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(|it| scalar(it.get_ref())).collect();
            items.map(|items| items.join(","))
        }
        _ => toml.get(leaf.span.clone()).map(str::to_owned),
    };
    value.ok_or_else(|| leaf.error(location, "a list cannot contain another".to_owned()))
}

/// Adds the missing quotes to a file's values, fixing one parse error at a time.
fn with_quotes(toml: &str) -> Result<Cow<'_, str>, NodeConfigError> {
    let mut toml = Cow::Borrowed(toml);
    // The loop is bounded: a file with more unquoted values than there are keys is invalid anyway.
    for _ in 0..node::keys().count() + security::keys().count() {
        let Err(error) = DeTable::parse(&toml) else {
            break;
        };
        let position = error.span().map_or(0, |span| span.start);
        let Some(quoted) = quoted(&toml, position) else {
            return Err(syntax(&toml, &error));
        };
        toml = Cow::Owned(quoted);
    }
    Ok(toml)
}

fn syntax(toml: &str, error: &toml::de::Error) -> NodeConfigError {
    NodeConfigError::Syntax {
        line: line(toml, error.span().map_or(0, |span| span.start)),
        message: error.message().to_owned(),
    }
}

fn find(
    location: Location,
    name: &str,
    value: &DeValue<'_>,
) -> Result<&'static Key, NodeConfigError> {
    let normalized = normalized(name);
    if let Some(key) = node::find(&normalized) {
        return Ok(key);
    }
    let typed = scalar(value).unwrap_or_default();
    let name = shown_name(name, !typed.is_empty());
    if let Some(advice) = advice::instead(&normalized, &typed) {
        return Err(NodeConfigError::Foreign {
            location,
            name,
            advice,
        });
    }
    let nearest = advice::nearest_key(&normalized);
    let unknown = UnknownKey { name, nearest };
    Err(NodeConfigError::Unknown { location, unknown })
}

fn check(location: Location, key: &Key, typed: &str) -> Result<String, NodeConfigError> {
    key.read(typed).map_err(|refusal| NodeConfigError::Refused {
        location,
        key: key.name,
        typed: typed.to_owned(),
        refusal,
        unit: key.unit,
    })
}

/// A TOML value other than a table, with its full dotted name.
struct Leaf<'a> {
    name: String,
    position: usize,
    /// The position of the value.
    span: Range<usize>,
    value: &'a DeValue<'a>,
}

impl Leaf<'_> {
    fn error(&self, location: Location, why: String) -> NodeConfigError {
        let name = shown_name(&self.name, true);
        NodeConfigError::Security {
            location,
            name,
            why,
        }
    }
}

/// Returns the values of a document in file order.
fn leaves<'a>(document: &'a DeTable<'a>) -> Vec<Leaf<'a>> {
    let mut leaves = Vec::new();
    let mut tables = vec![(String::new(), document)];
    while let Some((prefix, table)) = tables.pop() {
        for (key, value) in table {
            let name = format!("{prefix}{}", key.get_ref());
            let span = value.span();
            match value.get_ref() {
                DeValue::Table(inner) => tables.push((format!("{name}."), inner)),
                value => leaves.push(Leaf {
                    name,
                    position: key.span().start,
                    span,
                    value,
                }),
            }
        }
    }
    leaves.sort_by_key(|leaf| leaf.position);
    leaves
}

/// Converts a TOML value to the text that `--set` would take.
fn text<'a>(
    location: Location,
    key: &'static Key,
    value: &'a DeValue<'_>,
) -> Result<Cow<'a, str>, NodeConfigError> {
    let is_list = matches!(
        key.kind,
        Kind::List(_) | Kind::Listeners(_) | Kind::Paths { .. } | Kind::Voters | Kind::Proxies
    );
    let one = match value {
        DeValue::Array(items) if is_list => {
            let items = items.iter().map(|item| scalar(item.get_ref()));
            // A comma inside an item would split it in two.
            let items = items.map(|item| item.filter(|item| !item.contains(',')));
            let items: Option<Vec<_>> = items.collect();
            items.map(|items| items.join(",").into())
        }
        value => scalar(value),
    };
    let key = key.name;
    one.ok_or(NodeConfigError::Nested {
        location,
        key,
        is_list,
    })
}

/// Returns a TOML value as text, or `None` for an array or table.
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

/// Returns the line number of a byte position, counted from 1.
fn line(text: &str, position: usize) -> usize {
    let before = text.as_bytes().iter().take(position);
    1 + before.filter(|&&byte| byte == b'\n').count()
}

/// Quotes the value on the line that contains `position`. Returns `None` if that line has no bare
/// value.
fn quoted(toml: &str, position: usize) -> Option<String> {
    let before = toml.get(..position)?;
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = toml.get(start..)?.lines().next()?;
    let (key, rest) = line.split_once('=')?;
    // A comment must follow a space, because an address may contain `#`.
    let value = rest.split(" #").next().unwrap_or(rest).trim();
    if value.is_empty() || key.contains('#') || !is_bare_value(value) {
        return None;
    }
    let after = toml.get(start + line.len()..)?;
    let before = toml.get(..start)?;
    Some(format!("{before}{key}= '{value}'{after}"))
}

/// Returns whether a value may lack its quotes. Brackets must be those of `[IPv6 address]:port`.
fn is_bare_value(value: &str) -> bool {
    let is_plain = |text: &str| text.chars().all(is_bare);
    let is_address = |text: &str| {
        let parts = text.split_once("]:");
        parts.is_some_and(|(host, rest)| host.parse::<Ipv6Addr>().is_ok() && is_plain(rest))
    };
    let mut pieces = value.split('[');
    pieces.next().is_some_and(is_plain) && pieces.all(is_address)
}

/// Returns whether a character is allowed in an unquoted value. Quotes and the characters that
/// start a list, a table or an escape are not.
fn is_bare(character: char) -> bool {
    character.is_alphanumeric() || " ./:_-+*,;@%$~#()&=".contains(character)
}

/// Decodes a file as UTF-8 or UTF-16, and strips its byte-order mark.
pub(super) fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, []) = bytes.as_chunks::<2>() else {
            return Err(EncodingError::InvalidUtf16);
        };
        let units: Vec<u16> = units.iter().copied().map(unit).collect();
        String::from_utf16(&units).map_err(|_| EncodingError::InvalidUtf16)
    };
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] => Err(EncodingError::Wide),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => utf8(text),
    }?;
    if text.contains('\0') {
        return Err(EncodingError::Wide);
    }
    Ok(text)
}

fn utf8(bytes: &[u8]) -> Result<String, EncodingError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => {
            let before = bytes.iter().take(error.valid_up_to());
            let line = 1 + before.filter(|&&byte| byte == b'\n').count();
            Err(EncodingError::NotUtf8 { line })
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn quoting_changes_only_the_line_with_the_bare_value() {
        let toml = "a = 1\r\nb=/c d:1 # e\nf = 2";
        let want = "a = 1\r\nb= '/c d:1'\nf = 2";
        for position in [7, 9, 15] {
            assert_eq!(quoted(toml, position).as_deref(), Some(want), "{position}");
        }
        assert_eq!(quoted("a=b", 3).as_deref(), Some("a= 'b'"));
    }

    #[test]
    fn a_printed_ipv6_address_needs_no_quotes() {
        let toml =
            "listen = [::1]:1\nadvertised = [fd00::1]:2 # a\nquorum.voters = 1@[::1]:3,2@[::2]:3";
        let config = NodeConfig::parse(toml, &[""; 0]).unwrap();
        assert_eq!(config.given("listen"), Some("[::1]:1"));
        assert_eq!(config.given("advertised"), Some("[fd00::1]:2"));
        assert_eq!(config.given("quorum.voters"), Some("1@[::1]:3,2@[::2]:3"));
    }

    #[test]
    fn quoted_and_structured_values_are_left_alone() {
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
    fn common_encodings_are_decoded() {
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
    fn encoding_errors_are_identified() {
        let latin = b"node.id = 1\nrack = 'Gr\xfcn'\n";
        assert_eq!(decode(latin), Err(EncodingError::NotUtf8 { line: 2 }));
        let mut odd = wide(u16::to_le_bytes, true);
        odd.pop();
        assert_eq!(decode(&odd), Err(EncodingError::InvalidUtf16));
        let ascii: Vec<u8> = "node.id = 1"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(decode(&ascii), Err(EncodingError::Wide));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Wide));
    }
}
