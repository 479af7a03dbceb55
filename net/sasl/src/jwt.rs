//! Validates signed JSON Web Tokens (RFC 7519).
//!
//! Only the configured key set is trusted. Header fields that carry or point to keys are ignored,
//! and no claim is parsed before the signature has been verified.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};
use types::TimestampMs;

use crate::jwks::{KeySet, SigningKey, decode_base64};
use crate::reason::Reason;

/// What the claims of a token must satisfy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// `None` accepts any issuer.
    pub issuer: Option<String>,
    /// The token must be meant for one of these. An empty list accepts any audience.
    pub audiences: Vec<String>,
    /// The claim that holds the user's name.
    pub subject_claim: String,
    /// The tolerated difference between the issuer's clock and the server's.
    pub clock_skew: Duration,
}

/// The meaning of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    pub subject: String,
    /// The remaining lifetime, which is never zero. For a token that is only valid thanks to the
    /// clock skew, it is the rest of that allowance.
    pub lifetime: Duration,
    pub key: SigningKey,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that the recipient must understand. None is supported.
    crit: Option<serde::de::IgnoredAny>,
}

impl Rules {
    /// Verifies a token's signature and checks its claims.
    pub fn validate(&self, token: &str, keys: &KeySet, now: TimestampMs) -> Result<Claims, Reason> {
        let decode = |part| decode_base64(part).ok_or(Reason::MalformedToken);
        let (signed, signature) = token.rsplit_once('.').ok_or(Reason::MalformedToken)?;
        let (header, payload) = signed.split_once('.').ok_or(Reason::MalformedToken)?;
        let header = serde_json::from_slice::<Header>(&decode(header)?).ok();
        let header = header.filter(|it| it.crit.is_none());
        let header = header.ok_or(Reason::MalformedToken)?;
        let id = header.kid.as_deref();
        let key = keys.verify(&header.alg, id, signed.as_bytes(), &decode(signature)?)?;
        let claims = serde_json::from_slice(&decode(payload)?);
        self.check(&claims.map_err(|_| Reason::MalformedToken)?, key, now)
    }

    fn check(
        &self,
        claims: &Map<String, Value>,
        key: SigningKey,
        now: TimestampMs,
    ) -> Result<Claims, Reason> {
        let now = Duration::from_millis(u64::try_from(now.0).unwrap_or(0));
        let expires = time(claims, "exp")?.ok_or(Reason::Claim("exp"))?;
        let issued = time(claims, "iat")?.ok_or(Reason::Claim("iat"))?;
        let starts = issued.max(time(claims, "nbf")?.unwrap_or_default());
        let ends = if expires > now {
            expires
        } else {
            expires.saturating_add(self.clock_skew)
        };
        if ends <= now {
            return Err(Reason::Expired);
        }
        if starts > now.saturating_add(self.clock_skew) {
            return Err(Reason::NotYetValid);
        }
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        if self.issuer.is_some() && text("iss") != self.issuer.as_deref() {
            return Err(Reason::Issuer);
        }
        let is_expected = |audience: &Value| self.audiences.iter().any(|it| audience == it);
        let is_for_us = match claims.get("aud") {
            Some(Value::Array(audiences)) => audiences.iter().any(is_expected),
            Some(audience) => is_expected(audience),
            None => false,
        };
        if !self.audiences.is_empty() && !is_for_us {
            return Err(Reason::Audience);
        }
        // Kafka trims the same characters. Trimming others would merge names that it keeps apart.
        let subject = text(&self.subject_claim).map(|it| it.trim_matches(|it| it <= ' '));
        let subject = subject.filter(|it| !it.is_empty());
        Ok(Claims {
            subject: subject.ok_or(Reason::Claim("subject"))?.to_owned(),
            lifetime: ends.saturating_sub(now),
            key,
        })
    }
}

/// Reads a claim that counts seconds since 1970, possibly with a fraction.
fn time(claims: &Map<String, Value>, name: &'static str) -> Result<Option<Duration>, Reason> {
    let parse = |value: &Value| Duration::try_from_secs_f64(value.as_f64()?).ok();
    let claim = claims.get(name);
    claim
        .map(|value| parse(value).ok_or(Reason::Claim(name)))
        .transpose()
}
