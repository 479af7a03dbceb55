//! Formats distinguished names as Java's `X500Principal.getName` does, following RFC 2253.
//!
//! Existing ACLs and mapping rules contain these strings, so every character matters.

use std::fmt::Write as _;

use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::der::tagged;

/// The attribute types that RFC 2253 names. All others are written as numbers.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns `None` if a value has a tag that no string type has.
pub(crate) fn rfc2253(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        let attributes: Option<Vec<_>> = part.iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let number = u8::try_from(value.tag().0).ok().filter(|&it| it < 0x1f)?;
    let tag = (value.class() as u8) << 6 | u8::from(value.header.is_constructed()) << 5 | number;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let mut text = format!("{}=", keyword.map_or(oid.as_str(), |(_, keyword)| keyword));
    if let Some(string) = keyword.and_then(|_| decode(tag, value.data)) {
        escape(&string, &mut text);
    } else {
        text.push('#');
        for byte in tagged(tag, value.data) {
            write!(text, "{byte:02x}").ok()?;
        }
    }
    Some(text)
}

/// Decodes a string. Invalid text is not repaired, since two subjects could then share a name.
fn decode(tag: u8, data: &[u8]) -> Option<String> {
    match tag {
        // UTF8String, PrintableString, IA5String and GeneralString.
        0x0c | 0x13 | 0x16 | 0x1b => String::from_utf8(data.to_vec()).ok(),
        // T61String, which holds Latin-1 in practice.
        0x14 => Some(data.iter().copied().map(char::from).collect()),
        // BMPString.
        0x1e => {
            let (units, []) = data.as_chunks::<2>() else {
                return None;
            };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}

fn escape(value: &str, text: &mut String) {
    const BLANKS: [char; 2] = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(BLANKS).len();
    let inner = start..value.trim_end_matches(BLANKS).len();
    for (position, character) in value.char_indices() {
        if character == '\0' {
            text.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&position) {
            text.push('\\');
        }
        text.push(character);
    }
}
