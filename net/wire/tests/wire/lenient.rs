//! Checks that non-canonical encodings that Kafka accepts are accepted here with the same meaning.

use bytes::Bytes;
use proptest::prelude::*;

use crate::sample::{self, HARMLESS, Quirk};
use crate::served::{self, Served};

/// Asserts that a non-canonical body decodes to the same value as the canonical one.
fn check_same(message: &Served, version: i16, canonical: &Bytes, quirky: &Bytes, quirk: Quirk) {
    let decoded_text = |body| {
        let decoded = (message.decode)(body, version);
        let decoded =
            decoded.unwrap_or_else(|e| panic!("{} v{version} {quirk:?}: {e}", message.name));
        decoded.debug
    };
    assert_eq!(
        decoded_text(quirky),
        decoded_text(canonical),
        "{} v{version} {quirk:?}",
        message.name
    );
}

#[test]
fn non_canonical_encodings_decode_the_same_in_every_message_and_version() {
    let mut counts = [0; HARMLESS.len()];
    // Cover both fully populated bodies and bodies of nulls.
    for entropy in [sample::rich_entropy(), Vec::new()] {
        for message in served::all() {
            for version in message.versions() {
                let canonical = sample::sample(&message, version, &entropy).body;
                for (quirk, count) in HARMLESS.into_iter().zip(&mut counts) {
                    let quirky = sample::quirky(&message, version, &entropy, quirk).body;
                    *count += usize::from(quirky != canonical);
                    check_same(&message, version, &canonical, &quirky, quirk);
                }
            }
        }
    }
    for (quirk, count) in HARMLESS.into_iter().zip(counts) {
        assert!(count > 10, "{quirk:?} in only {count} bodies");
    }
}

#[test]
fn trailing_bytes_are_ignored() {
    for message in served::all() {
        for version in message.versions() {
            let canonical = sample::sample(&message, version, &sample::rich_entropy()).body;
            for trailing in [&[0][..], &[0xff; 5]] {
                let longer = Bytes::from([&canonical, trailing].concat());
                check_same(&message, version, &canonical, &longer, Quirk::None);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn non_canonical_encodings_of_generated_bodies_decode_the_same(
        entropy in proptest::collection::vec(any::<u8>(), 0..200),
        quirk in proptest::sample::select(&HARMLESS[..]),
    ) {
        for message in served::all() {
            for version in message.versions() {
                let canonical = sample::sample(&message, version, &entropy).body;
                let quirky = sample::quirky(&message, version, &entropy, quirk).body;
                check_same(&message, version, &canonical, &quirky, quirk);
            }
        }
    }
}
