//! The little of ASN.1's encoding that is needed to take stores apart and to name algorithms.

use x509_parser::asn1_rs::{Any, FromDer as _};

/// Encodes a value with a one-byte tag.
pub(crate) fn tagged(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits: Vec<u8> = length.into_iter().skip_while(|&it| it == 0).collect();
    let mut der = vec![tag];
    if let Ok(short @ ..0x80) = u8::try_from(content.len()) {
        der.push(short);
    } else {
        der.push(0x80 | digits.len().to_le_bytes()[0]);
        der.extend(digits);
    }
    der.extend_from_slice(content);
    der
}

pub(crate) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    tagged(0x30, &parts.concat())
}

/// Returns the content of the first value, without its tag and length.
pub(crate) fn content(der: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(der).ok()?.1.data)
}

/// Returns the encoded values within the first value.
pub(crate) fn children(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut children) = (content(der)?, Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        children.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(children)
}

/// Returns the bytes of a bit string that has no unused bits.
pub(crate) fn bits(der: &[u8]) -> Option<&[u8]> {
    content(der)?.strip_prefix(&[0])
}
