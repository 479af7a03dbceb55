//! The messages of the OAUTHBEARER mechanism (RFC 7628), and of OAuth's token endpoint (RFC 6749).

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use types::Secret;

use crate::reason::Reason;
use crate::scram::{GS2_HEADER, Gs2Header};

const SEPARATOR: char = '\u{1}';

/// The challenge with which a server rejects a token.
pub(crate) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The client's first message.
pub(crate) struct Message<'a> {
    /// Empty if there is none.
    pub(crate) authorization_id: String,
    pub(crate) token: &'a str,
}

impl<'a> Message<'a> {
    /// Parses a message and ignores its extensions.
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, Reason> {
        let (header, rest) = Gs2Header::split(message)?;
        let pairs = rest.strip_prefix(SEPARATOR);
        let pairs = pairs.and_then(|it| it.strip_suffix("\u{1}\u{1}"));
        let mut values = (pairs.ok_or(Reason::Malformed)?.split(SEPARATOR))
            .filter_map(|pair| pair.strip_prefix("auth="));
        let (Some(value), None) = (values.next(), values.next()) else {
            return Err(Reason::Malformed);
        };
        match value.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Self {
                authorization_id: header.authorization_id,
                token: token.trim_start_matches(' '),
            }),
            _ => Err(Reason::Malformed),
        }
    }
}

/// Encodes the client's first message.
pub(crate) fn encode(token: &Secret, extensions: &[(String, String)]) -> Vec<u8> {
    let mut pairs = vec![
        GS2_HEADER.to_owned(),
        format!("auth=Bearer {}", token.expose()),
    ];
    pairs.extend(extensions.iter().map(|(key, it)| format!("{key}={it}")));
    (pairs.join("\u{1}") + "\u{1}\u{1}").into_bytes()
}

/// Returns the value of an HTTP `Authorization` header in the Basic scheme.
pub fn basic_authorization(user: &str, password: &str) -> Secret {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    Secret::new(format!("Basic {encoded}"))
}

/// Extracts the access token from the JSON response of a token endpoint.
pub fn access_token(response: &[u8]) -> Option<Secret> {
    let response: serde_json::Value = serde_json::from_slice(response).ok()?;
    response.get("access_token")?.as_str().map(Secret::new)
}
