//! A server with one user, and an identity provider.

use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use types::TimestampMs;

use crate::jwks::KeySet;
use crate::scram::{Credential, Hash};
use crate::{ServerExchange, Step, Verifier, jaas, jwt, plain};

pub(super) const NOW: TimestampMs = TimestampMs(1_000_000);

pub(super) static PROVIDER: LazyLock<Provider> = LazyLock::new(Provider::new);

static CREDENTIALS: LazyLock<[Credential; 2]> =
    LazyLock::new(|| Hash::ALL.map(|hash| Credential::of_password(hash, "pä ss", b"salt", 4_096)));

/// Passes a message to a server that knows the user `a=,b` with the password `pä ss`.
pub(super) fn step(exchange: &mut ServerExchange, message: &[u8], entropy: u8) -> Step {
    let entry = jaas::parse(r#"M required "user_a=,b"="pä ss" user_empty="";"#).unwrap();
    let credentials = |user: &str, hash| {
        (user == "a=,b").then(|| CREDENTIALS[usize::from(hash == Hash::Sha512)].clone())
    };
    let verifier = Verifier {
        passwords: &plain::Users::of(&entry),
        credentials: &credentials,
        salt_key: b"key",
        tokens: Some((&rules(), &PROVIDER.keys)),
        now: NOW,
        entropy: [entropy; 32],
    };
    exchange.step(message, &verifier)
}

pub(super) fn rules() -> jwt::Rules {
    jwt::Rules {
        issuer: Some("idp".to_owned()),
        audiences: vec!["other".to_owned(), "kafka".to_owned()],
        subject_claim: "sub".to_owned(),
        clock_skew: Duration::from_secs(30),
    }
}

pub(super) fn claims() -> Value {
    json!({"iss": "idp", "aud": "kafka", "sub": "alice", "iat": 1_000, "exp": 1_060})
}

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) struct Provider {
    pair: EcdsaKeyPair,
    pub(super) key: Value,
    pub(super) keys: KeySet,
}

impl Provider {
    pub(super) fn new() -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref()).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": base64(x), "y": base64(y)});
        let keys = json!({"keys": [{"kty": "oct", "k": "AAAA"}, key]}).to_string();
        let keys = KeySet::parse(keys.as_bytes()).unwrap();
        Self { pair, key, keys }
    }

    pub(super) fn token(&self, claims: &Value) -> String {
        self.sign(&json!({"alg": "ES256", "kid": "k"}), claims)
    }

    pub(super) fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = [header, claims].map(|it| base64(it.to_string())).join(".");
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes());
        format!("{signed}.{}", base64(signature.unwrap()))
    }
}
