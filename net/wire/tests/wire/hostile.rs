//! Tests with hostile input: huge lengths, forbidden nulls, floods of tagged fields and random
//! bytes.

use bytes::Bytes;
use proptest::prelude::*;
use types::size::ByteCount;
use wire::messages::{fetch, produce};

use crate::sample::{self, Form, Length, Quirk};
use crate::served;

/// The maximum decoded memory per byte of body. In a flexible version, an empty string takes one
/// byte on the wire and 24 in memory.
const MEMORY_PER_BYTE_MAX: usize = 32;

/// The maximum nesting depth of arrays in any message.
const NESTING_MAX: usize = 4;

/// Returns the body with one length field set to its maximum value.
fn with_huge_length(body: &[u8], length: Length) -> Bytes {
    let huge: &[u8] = match length.form {
        Form::Varint => &[0xff, 0xff, 0xff, 0xff, 0x07],
        Form::Int16 => &[0x7f, 0xff],
        Form::Int32 => &[0x7f, 0xff, 0xff, 0xff],
    };
    let (before, after) = (&body[..length.start], &body[length.start + length.size..]);
    [before, huge, after].concat().into()
}

#[test]
fn huge_lengths_and_counts_are_rejected_everywhere() {
    let mut count = 0;
    for message in served::all() {
        for version in message.versions() {
            let sample = sample::sample(&message, version, &sample::rich_entropy());
            assert!((message.decode)(&sample.body, version).is_ok());
            for length in sample.lengths {
                let body = with_huge_length(&sample.body, length);
                let decoded = (message.decode)(&body, version);
                assert!(decoded.is_err(), "{} v{version} {length:?}", message.name);
                count += 1;
            }
        }
    }
    assert!(count > 2000, "only {count} lengths in all bodies");
}

#[test]
fn null_is_refused_wherever_the_version_forbids_it() {
    let entropy = sample::rich_entropy();
    let mut count = 0;
    for message in served::all() {
        for version in message.versions() {
            let sample = sample::sample(&message, version, &entropy);
            for index in 0..sample.never_null_count {
                let quirk = Quirk::ForbiddenNull(index);
                let body = sample::quirky(&message, version, &entropy, quirk).body;
                let error = (message.decode)(&body, version).err();
                let error = error.unwrap_or_else(|| panic!("{} v{version}", message.name));
                assert!(
                    error.want.ends_with(", not null"),
                    "{} v{version}: {error}",
                    message.name
                );
                count += 1;
            }
        }
    }
    assert!(count > 1000, "only {count} values in all bodies");
}

#[test]
fn floods_of_empty_tagged_fields_use_no_memory() {
    // The body declares 65,535 tagged fields, each with a size of zero.
    let mut bomb = vec![0xff, 0xff, 0x03];
    for tag in 100..100 + 65_535_u32 {
        let low = u8::try_from(tag & 0x7f).unwrap() | 0x80;
        let middle = u8::try_from((tag >> 7) & 0x7f).unwrap() | 0x80;
        bomb.extend([low, middle, u8::try_from(tag >> 14).unwrap(), 0]);
    }
    for message in served::all() {
        for version in message.versions().filter(|&it| message.api.is_flexible(it)) {
            let bare = sample::sample(&message, version, &[]).body;
            let (last, fields) = bare.split_last().unwrap();
            assert_eq!(*last, 0, "the body ends in its count of tagged fields");
            let body = Bytes::from([fields, &bomb].concat());
            let decode_within = message.decode_within;
            let decoded = decode_within(&body, message.layout(version), ByteCount(1024));
            assert_eq!(
                decoded,
                Ok(()),
                "{} v{version}: unknown tags are skipped",
                message.name
            );
        }
    }
}

#[test]
fn full_arrays_of_the_smallest_elements_stay_within_the_memory_bound() {
    for message in served::all() {
        for version in message.versions() {
            for fill in [0_u8, 1, 2] {
                // The padding lets the counts in the body be as large as the size check allows.
                let mut body = sample::sample(&message, version, &[]).body.to_vec();
                body.extend(std::iter::repeat_n(fill, 4096));
                check_memory(&message, version, &Bytes::from(body));
            }
        }
    }
}

/// Asserts that decoding uses memory proportional to the size of the body.
///
/// An array reserves memory for all the elements that it declares. In a truncated body, nested
/// arrays can reserve memory against the same input bytes, once per nesting level.
fn check_memory(message: &served::Served, version: i16, body: &Bytes) {
    let is_refused_within = |levels| {
        let memory_max = ByteCount::from(MEMORY_PER_BYTE_MAX * levels * body.len());
        let decoded = (message.decode_within)(body, message.layout(version), memory_max);
        decoded.map_err(|error| error.want == "a message within the memory limit")
    };
    if is_refused_within(1) == Err(true) {
        let whole = is_refused_within(NESTING_MAX);
        assert_eq!(whole, Err(false), "{} v{version}", message.name);
    }
}

#[test]
fn truncated_nested_arrays_reserve_memory_once_per_level() {
    let all = served::all();
    let message = all.iter().find(|it| it.name == "DescribeConfigsRequest");
    let message = message.unwrap();
    // The body declares 49 resources, but the 199 keys of the first one use all remaining bytes.
    let body = [&[50, 2, 1, 0xc8, 0x01][..], &[1; 204]].concat();
    let body = Bytes::from(body);
    let decode = |levels: usize| {
        let memory_max = ByteCount::from(MEMORY_PER_BYTE_MAX * levels * body.len());
        (message.decode_within)(&body, message.layout(4), memory_max)
    };
    let error = decode(1).unwrap_err();
    assert_eq!(error.want, "a message within the memory limit");
    let error = decode(NESTING_MAX).unwrap_err();
    assert_ne!(error.want, "a message within the memory limit");
    check_memory(message, 4, &body);
}

#[test]
fn a_message_above_the_memory_limit_is_rejected() {
    // A positive control for `check_memory`.
    let all = served::all();
    let message = all
        .iter()
        .find(|it| it.name == "DeleteTopicsRequest")
        .unwrap();
    let body = Bytes::from([[101].as_slice(), &[1; 100], &[0, 0, 0, 0, 0]].concat());
    let within = |bytes| (message.decode_within)(&body, message.layout(4), ByteCount(bytes));
    assert_eq!(within(2400), Ok(()));
    let refused = within(2399).unwrap_err();
    assert_eq!(refused.want, "a message within the memory limit");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn arbitrary_bytes_never_panic_nor_take_much_memory(
        bytes in proptest::collection::vec(prop_oneof![any::<u8>(), 0_u8..4], 0..300),
    ) {
        let body = Bytes::from(bytes);
        for message in served::all() {
            for version in message.versions() {
                check_memory(&message, version, &body);
            }
        }
        for version in 0..20 {
            let _parsed = produce::RequestView::parse(body.clone(), version);
            let _parsed = fetch::RequestView::parse(body.clone(), version);
        }
    }

    #[test]
    fn bodies_with_a_byte_changed_never_panic_nor_take_much_memory(
        entropy in proptest::collection::vec(any::<u8>(), 0..200),
        position in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        for message in served::all() {
            for version in message.versions() {
                let mut body = sample::sample(&message, version, &entropy).body.to_vec();
                if !body.is_empty() {
                    let position = position.index(body.len());
                    body[position] = byte;
                }
                check_memory(&message, version, &Bytes::from(body));
            }
        }
    }
}
