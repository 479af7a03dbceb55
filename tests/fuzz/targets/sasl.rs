//! Fuzzes the SASL messages, tokens, key sets and JAAS lines. No input may crash or authenticate.

#![no_main]

use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use sasl::jwks::KeySet;
use sasl::scram::Credential;
use sasl::{Mechanism, ServerExchange, Step, Verifier, jaas, jwt, plain};
use types::TimestampMs;

/// A key set with the generator of P-256, so that tokens reach the signature check.
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"k",
    "x":"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY",
    "y":"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}"#;

// The input is a sequence of messages separated by the byte 255, which UTF-8 never contains.
fuzz_target!(|input: &[u8]| {
    drop(KeySet::parse(input));
    let text = String::from_utf8_lossy(input);
    drop((jaas::parse(&text), jaas::parse_file(&text)));
    drop(sasl::providers::Providers::default().resolve(&text, &mut |_| ()));
    let rules = jwt::Rules {
        issuer: Some("issuer".to_owned()),
        audiences: Vec::new(),
        subject_claim: "sub".to_owned(),
        clock_skew: Duration::ZERO,
    };
    let keys = KeySet::parse(KEYS.as_bytes()).expect("the key set is valid");
    let verifier = Verifier {
        passwords: &plain::Users::default(),
        credentials: &|user, hash| (user == "a").then(|| Credential::invented(hash, b"a", user)),
        salt_key: b"key",
        tokens: Some((&rules, &keys)),
        now: TimestampMs(0),
        entropy: [0; 32],
    };
    for mechanism in Mechanism::ALL {
        let mut exchange = ServerExchange::new(mechanism);
        for message in input.split(|&byte| byte == 255) {
            let step = exchange.step(message, &verifier);
            assert!(!matches!(step, Step::Accepted(..)));
        }
    }
});
