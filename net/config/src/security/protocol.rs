//! Kafka's security protocols, and the map that assigns one to each listener.

use std::collections::BTreeMap;

/// The way in which a listener encrypts and authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl Protocol {
    const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(name))
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// Parses a list of `NAME:PROTOCOL`. The names are returned in upper case.
pub(super) fn parse_map(text: &str) -> Result<BTreeMap<String, Protocol>, String> {
    let mut map = BTreeMap::new();
    for item in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
        let (name, protocol) = item.split_once(':').unwrap_or_default();
        let protocol = Protocol::from_name(protocol.trim()).ok_or_else(|| {
            format!("expected NAME:PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, found {item:?}")
        })?;
        let name = name.trim().to_ascii_uppercase();
        if map
            .insert(name.clone(), protocol)
            .is_some_and(|it| it != protocol)
        {
            return Err(format!("{name} has two protocols"));
        }
    }
    Ok(map)
}
