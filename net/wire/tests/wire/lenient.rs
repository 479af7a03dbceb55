//! Checks that non-canonical encodings that Kafka accepts are accepted here with the same meaning.

use bytes::Bytes;
use proptest::prelude::*;

use crate::sample::{self, HARMLESS, Quirk};
use crate::served::{self, Served};

/// Asserts that a non-canonical body decodes to the same value as the canonical one.
fn check_same(message: &Served, version: i16, plain: &Bytes, strange: &Bytes, how: Quirk) {
    let said = |body| {
        let decoded = (message.decode)(body, version);
        let decoded =
            decoded.unwrap_or_else(|e| panic!("{} v{version} {how:?}: {e}", message.name));
        decoded.debug
    };
    assert_eq!(
        said(strange),
        said(plain),
        "{} v{version} {how:?}",
        message.name
    );
}

#[test]
fn strange_spellings_say_the_same_in_every_version_of_every_message() {
    let mut strange = [0; HARMLESS.len()];
    // Cover both fully populated bodies and bodies of nulls.
    for entropy in [sample::rich_entropy(), Vec::new()] {
        for message in served::all() {
            for version in message.versions() {
                let plain = sample::sample(&message, version, &entropy).body;
                for (quirk, count) in HARMLESS.into_iter().zip(&mut strange) {
                    let quirky = sample::quirky(&message, version, &entropy, quirk).body;
                    *count += usize::from(quirky != plain);
                    check_same(&message, version, &plain, &quirky, quirk);
                }
            }
        }
    }
    for (quirk, count) in HARMLESS.into_iter().zip(strange) {
        assert!(count > 10, "{quirk:?} in only {count} bodies");
    }
}

#[test]
fn bytes_behind_a_body_are_left_alone() {
    for message in served::all() {
        for version in message.versions() {
            let plain = sample::sample(&message, version, &sample::rich_entropy()).body;
            for behind in [&[0][..], &[0xff; 5]] {
                let longer = Bytes::from([&plain, behind].concat());
                check_same(&message, version, &plain, &longer, Quirk::None);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn strange_spellings_of_generated_bodies_say_the_same(
        entropy in proptest::collection::vec(any::<u8>(), 0..200),
        quirk in proptest::sample::select(&HARMLESS[..]),
    ) {
        for message in served::all() {
            for version in message.versions() {
                let plain = sample::sample(&message, version, &entropy).body;
                let quirky = sample::quirky(&message, version, &entropy, quirk).body;
                check_same(&message, version, &plain, &quirky, quirk);
            }
        }
    }
}
