//! Signs tokens for OAUTHBEARER, as an identity provider does.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sasl::Credentials;
use serde_json::{Value, json};
use types::Secret;

pub(crate) const RULES: [&str; 3] = [
    "sasl.enabled.mechanisms=OAUTHBEARER",
    "sasl.oauthbearer.expected.issuer=idp",
    "sasl.oauthbearer.expected.audience=kafka",
];

pub(crate) struct Key(&'static str, EcdsaKeyPair);

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref());
        Self(id, pair.unwrap())
    }

    pub(crate) fn set(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.0, "x": x, "y": y}]})
    }

    /// Returns a token that is valid for an hour.
    pub(crate) fn token(&self, audience: &str) -> String {
        self.token_of_age(audience, 0)
    }

    pub(crate) fn token_of_age(&self, audience: &str, seconds: i64) -> String {
        let now = client::blocking::wall_clock().0 / 1_000 - seconds;
        let header = json!({"alg": "ES256", "kid": self.0});
        let claims =
            json!({"iss": "idp", "aud": audience, "sub": "app", "iat": now, "exp": now + 3_600});
        let parts = [header, claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()));
        let signed = parts.join(".");
        let signature = self.1.sign(&SystemRandom::new(), signed.as_bytes());
        format!(
            "{signed}.{}",
            BASE64_URL_SAFE_NO_PAD.encode(signature.unwrap())
        )
    }
}

pub(crate) fn bearer(token: String) -> Credentials {
    let (token, extensions) = (Secret::new(token), Vec::new());
    Credentials::Bearer { token, extensions }
}
