//! A row in the table of security keys.

use crate::key::Key;
use crate::kind::{Kind, Unit};

/// A key that can have the prefix of a listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SecurityKey {
    pub(crate) key: Key,
    /// Whether the value is read verbatim and never shown.
    pub(crate) is_secret: bool,
}

pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    doc: &'static str,
) -> SecurityKey {
    let key = Key {
        name,
        kind,
        unit: Unit::None,
        default,
        doc,
    };
    SecurityKey {
        key,
        is_secret: false,
    }
}

pub(super) const fn text(name: &'static str, doc: &'static str) -> SecurityKey {
    key(name, Kind::Text, None, doc)
}

pub(super) const fn secret(name: &'static str, doc: &'static str) -> SecurityKey {
    SecurityKey {
        is_secret: true,
        ..text(name, doc)
    }
}
