//! The signatures and claims of tokens. These cover the class of CVE-2021-22160, in which one of
//! the checks was missing.

use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

use super::support::{NOW, PROVIDER, Provider, base64, claims, rules};
use crate::Reason;
use crate::jwks::{Error, KeySet};

fn validate(token: &str) -> Result<Duration, Reason> {
    let claims = rules().validate(token, &PROVIDER.keys, NOW)?;
    Ok(claims.lifetime)
}

#[test]
fn rsa_signatures_made_by_openssl_are_verified() {
    let (keys, tokens) = include_str!("rsa_tokens.txt").split_once('\n').unwrap();
    let keys = KeySet::parse(keys.as_bytes()).unwrap();
    assert_eq!(tokens.lines().count(), 6);
    for token in tokens.lines() {
        let valid = rules().validate(token, &keys, NOW);
        assert_eq!(valid.unwrap().subject, "alice");
        let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
        parts[1] = base64(claims().to_string().replace("alice", "admin"));
        let forged = rules().validate(&parts.join("."), &keys, NOW);
        assert_eq!(forged, Err(Reason::Signature));
    }
}

#[test]
fn es512_is_verified() {
    let pair = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(66);
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-521", "x": base64(x), "y": base64(y)}]});
    let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
    let signature = pair.sign(&SystemRandom::new(), b"a").unwrap();
    let verify = |message| {
        keys.verify("ES512", None, message, signature.as_ref())
            .map(drop)
    };
    assert_eq!(
        [verify(b"a"), verify(b"b")],
        [Ok(()), Err(Reason::Signature)]
    );
}

#[test]
fn only_a_signature_by_a_key_of_the_set_is_accepted() {
    let stranger = Provider::new();
    let embedded = json!({"alg": "ES256", "jwk": stranger.key, "jku": "file:/keys"});
    let foreign = stranger.sign(&embedded, &claims());
    assert_eq!(validate(&foreign), Err(Reason::Signature));
    let parts = [json!({"alg": "none"}), claims()].map(|it| base64(it.to_string()));
    assert_eq!(validate(&(parts.join(".") + ".")), Err(Reason::Algorithm));
    for (header, want) in [
        (json!({"alg": "ES256"}), Ok(())),
        (json!({"alg": "HS256", "kid": "k"}), Err(Reason::Algorithm)),
        (json!({"alg": "RS256", "kid": "k"}), Err(Reason::UnknownKey)),
        (json!({"alg": "ES256", "kid": "x"}), Err(Reason::UnknownKey)),
        (
            json!({"alg": "ES256", "crit": ["b64"]}),
            Err(Reason::MalformedToken),
        ),
    ] {
        let token = PROVIDER.sign(&header, &claims());
        assert_eq!(validate(&token).map(drop), want, "{header}");
    }
}

#[test]
fn every_claim_is_checked() {
    for (name, value, want) in [
        ("exp", json!(1_060.5), Ok(60_500)),
        ("exp", json!(980), Ok(10_000)),
        ("exp", json!(970), Err(Reason::Expired)),
        ("exp", json!(null), Err(Reason::Claim("exp"))),
        ("exp", json!("1060"), Err(Reason::Claim("exp"))),
        ("exp", json!(1e300), Err(Reason::Claim("exp"))),
        ("iat", json!(null), Err(Reason::Claim("iat"))),
        ("iat", json!(1_031), Err(Reason::NotYetValid)),
        ("nbf", json!(1_030), Ok(60_000)),
        ("nbf", json!(1_031), Err(Reason::NotYetValid)),
        ("iss", json!("idp2"), Err(Reason::Issuer)),
        ("iss", json!(null), Err(Reason::Issuer)),
        ("aud", json!(["x", "kafka"]), Ok(60_000)),
        ("aud", json!(["x"]), Err(Reason::Audience)),
        ("aud", json!(null), Err(Reason::Audience)),
        ("sub", json!(" "), Err(Reason::Claim("subject"))),
        ("sub", json!(null), Err(Reason::Claim("subject"))),
    ] {
        let mut claims = claims();
        claims[name] = value;
        claims
            .as_object_mut()
            .unwrap()
            .retain(|_, it| !it.is_null());
        let lifetime = validate(&PROVIDER.token(&claims));
        assert_eq!(lifetime, want.map(Duration::from_millis), "{claims}");
    }
}

#[test]
fn a_set_without_a_usable_key_is_an_error() {
    assert_eq!(KeySet::parse(b"<html>"), Err(Error::Malformed));
    let mut for_encryption = PROVIDER.key.clone();
    for_encryption["use"] = json!("enc");
    let weak = json!({"kty": "RSA", "n": base64([255; 128]), "e": "AQAB"});
    let keys = json!({"keys": [for_encryption, weak]}).to_string();
    assert_eq!(KeySet::parse(keys.as_bytes()), Err(Error::NoKeys));
}
