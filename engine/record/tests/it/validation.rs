//! Tests each validation rule for produced batches, and the order of the rules.

use std::io::Write;

use bytes::Bytes;
use lz4_flex::frame::{FrameEncoder, FrameInfo};
use record::{
    Batch, BatchBuilder, Compression, DECOMPRESSED_SIZE_MAX, Damaged, Header, Invalid, Keys,
    Malformed, NewRecord, Producer, RECORD_ERRORS_MAX, RecordFault, Records, Rejection, Rules,
    TimestampType, TimestampWindow, check_stored, validate_owned, validate_produced,
};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::draft::{Draft, OPEN, position, record};

fn rejection(bytes: &[u8]) -> Invalid {
    validate_produced(bytes, &OPEN).expect_err("rejected")
}

/// Returns the error for a malformed body, and asserts that it is the same with every codec.
fn fault_of(record_count: i32, body: &[u8]) -> (u32, RecordFault) {
    let draft = Draft::with_body(record_count, body);
    let mut faults = Vec::new();
    for compression in Compression::ALL {
        match rejection(&draft.clone().seal_as(compression)) {
            Invalid::Record { batch_index, fault } => faults.push((batch_index, fault)),
            // An empty stream is not valid gzip, lz4 or snappy.
            Invalid::Decompression(_) if body.is_empty() => {}
            other => unreachable!("{compression}: {other:?}"),
        }
    }
    assert!(faults.iter().all(|fault| *fault == faults[0]), "{faults:?}");
    faults[0]
}

/// A minimal record: attributes, timestamp delta, offset delta, null key, null value, no headers.
const NULLS: [u8; 6] = [0, 0, 0, 1, 1, 0];

#[test]
fn smallest_record_is_accepted_with_every_codec() {
    for compression in Compression::ALL {
        let bytes = Draft::with_body(1, &record(&NULLS)).seal_as(compression);
        let checked = validate_produced(&bytes, &OPEN).expect("accepted");
        assert_eq!(checked.offset_count(), 1);
        assert_eq!(checked.size(), ByteCount::of(&bytes));
    }
}

#[test]
fn malformed_record_is_rejected_with_every_codec() {
    use RecordFault::{
        NegativeHeaderCount, NegativeLength, TrailingBytes, TrailingRecords, Truncated,
        VarintTooLong,
    };
    let null_header_key = NegativeLength { length: -1 };
    let cases: [(&str, &[u8], RecordFault); 16] = [
        ("no bytes", &[], Truncated),
        ("length without record", &[12], Truncated),
        (
            "negative length",
            &[1, 0, 0, 0, 1, 1, 0],
            NegativeLength { length: -1 },
        ),
        ("truncated length", &[0x80], Truncated),
        (
            "length of six bytes",
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
            VarintTooLong,
        ),
        (
            "length of 33 bits",
            &[0xff, 0xff, 0xff, 0xff, 0x1f],
            VarintTooLong,
        ),
        ("empty record", &[0], Truncated),
        (
            "key past the end of the record",
            &[12, 0, 0, 0, 4, 1, 0, 0, 0],
            Truncated,
        ),
        (
            "key length -2",
            &[12, 0, 0, 0, 3, 1, 0],
            NegativeLength { length: -2 },
        ),
        (
            "value length -2",
            &[12, 0, 0, 0, 1, 3, 0],
            NegativeLength { length: -2 },
        ),
        (
            "value of 2 GiB",
            &[20, 0, 0, 0, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f, 0],
            Truncated,
        ),
        (
            "header count -1",
            &[12, 0, 0, 0, 1, 1, 1],
            NegativeHeaderCount { count: -1 },
        ),
        ("header missing", &[12, 0, 0, 0, 1, 1, 2], Truncated),
        (
            "null header key",
            &[16, 0, 0, 0, 1, 1, 2, 1, 1],
            null_header_key,
        ),
        (
            "byte after the fields",
            &[14, 0, 0, 0, 1, 1, 0, 0],
            TrailingBytes,
        ),
        (
            "byte after the record",
            &[12, 0, 0, 0, 1, 1, 0, 0],
            TrailingRecords,
        ),
    ];
    for (name, body, fault) in cases {
        assert_eq!(fault_of(1, body), (0, fault), "{name}");
    }
}

#[test]
fn error_reports_the_index_of_the_malformed_record() {
    let mut body = record(&NULLS);
    body.extend(record(&[0, 0, 2, 1, 1, 0, 9]));
    assert_eq!(fault_of(2, &body), (1, RecordFault::TrailingBytes));
}

#[test]
fn overflowing_timestamp_delta_is_rejected() {
    // The largest varlong, 2^63 - 1, is added to a base timestamp of 1000.
    let largest = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    let fields = [&[0], &largest[..], &[0, 1, 1, 0]].concat();
    let fault = RecordFault::TimestampOverflow { delta: i64::MAX };
    assert_eq!(fault_of(1, &record(&fields)), (0, fault));

    let mut too_long = largest;
    too_long[9] = 0x02;
    let fields = [&[0], &too_long[..], &[0, 1, 1, 0]].concat();
    assert_eq!(
        fault_of(1, &record(&fields)),
        (0, RecordFault::VarintTooLong)
    );
}

#[test]
fn offset_deltas_must_be_consecutive_from_zero() {
    let mut body = record(&NULLS);
    body.extend(record(&[0, 0, 4, 1, 1, 0]));
    for compression in Compression::ALL {
        let bytes = Draft::with_body(2, &body).seal_as(compression);
        assert!(matches!(
            rejection(&bytes),
            Invalid::OffsetDelta {
                batch_index: 1,
                offset_delta: 2
            }
        ));
    }
}

#[test]
fn input_that_is_not_exactly_one_batch_is_rejected() {
    let good = Draft::one_record().seal();
    let two = [&good[..], &good].concat();
    assert!(matches!(
        rejection(&two),
        Invalid::Malformed(Malformed::TrailingBytes { count }) if count == good.len()
    ));
    assert!(matches!(
        rejection(&[]),
        Invalid::Malformed(Malformed::HeaderTruncated { available: 0 })
    ));
    for magic in [0, 1, 3, 255] {
        // A v0 or v1 message can be shorter than a v2 header, but is still reported by its magic.
        let old = Draft::one_record().set(position::MAGIC, &[magic]).seal();
        assert!(matches!(
            rejection(&old[..30]),
            Invalid::Malformed(Malformed::UnknownMagic { magic: got }) if got == magic
        ));
    }
    for length in [i32::MIN, -1, 0, 48] {
        let mut bytes = good.clone();
        bytes[position::LENGTH..position::LENGTH + 4].copy_from_slice(&length.to_be_bytes());
        assert!(matches!(
            rejection(&bytes),
            Invalid::Malformed(Malformed::LengthTooSmall { .. })
        ));
    }
}

#[test]
fn invalid_header_fields_are_rejected() {
    let sealed = |position, field: &[u8]| Draft::one_record().set(position, field).seal();
    let one = 1_i64.to_be_bytes();
    assert!(matches!(
        rejection(&sealed(position::BASE_OFFSET, &one)),
        Invalid::BaseOffset { base_offset: 1 }
    ));
    for (count, last) in [
        (0, -1),
        (-1, -2),
        (0, 0),
        (1, 1),
        (2, 0),
        (i32::MIN, i32::MAX),
    ] {
        let bytes = Draft::one_record()
            .set(position::RECORD_COUNT, &i32::to_be_bytes(count))
            .set(position::LAST_OFFSET_DELTA, &i32::to_be_bytes(last))
            .seal();
        assert!(
            matches!(rejection(&bytes), Invalid::Counts { .. }),
            "{count} {last}"
        );
    }
    for codec in 5..8 {
        let bytes = sealed(position::ATTRIBUTES, &[0, codec]);
        assert!(matches!(rejection(&bytes), Invalid::Codec(_)));
    }
    let control = sealed(position::ATTRIBUTES, &[0, 0x20]);
    assert!(matches!(rejection(&control), Invalid::ControlBatch));
}

#[test]
fn log_append_time_flag_is_rejected_if_it_would_take_effect() {
    let flagged = Draft::one_record().set(position::ATTRIBUTES, &[0, 8]);
    let append_time_rules = Rules {
        timestamp_type: TimestampType::LogAppendTime,
        ..OPEN
    };
    let rejected = validate_produced(&flagged.clone().seal(), &append_time_rules).map(|_| ());
    assert!(matches!(rejected, Err(Invalid::TimestampType)));
    assert!(validate_produced(&flagged.clone().seal(), &OPEN).is_ok());
    // If the batch has no timestamp of its own, the flag would take effect.
    let without_timestamp = flagged.set(position::MAX_TIMESTAMP, &[0xff; 8]).seal();
    assert!(matches!(
        rejection(&without_timestamp),
        Invalid::TimestampType
    ));
}

#[test]
fn unused_attribute_bits_are_accepted() {
    for attributes in [0x0040, 0x0080, 0x8000, 0xff80_u16] {
        let bytes = Draft::one_record()
            .set(position::ATTRIBUTES, &attributes.to_be_bytes())
            .seal();
        assert!(validate_produced(&bytes, &OPEN).is_ok(), "{attributes:#x}");
    }
    let record_attributes = record(&[0xff, 0, 0, 1, 1, 0]);
    let bytes = Draft::with_body(1, &record_attributes).seal();
    assert!(validate_produced(&bytes, &OPEN).is_ok());
}

#[test]
fn uncompressed_batch_with_wrong_offset_deltas_is_renumbered() {
    // The cases are duplicate offsets, a gap, and descending offsets that go negative (with
    // timestamps and a header).
    let bodies: [&[&[u8]]; 3] = [
        &[&NULLS, &NULLS],
        &[&NULLS, &[7, 0, 6, 1, 1, 0]],
        &[
            &[0, 8, 0, 2, b'k', 2, b'v', 2, 2, b'h', 1],
            &[0, 6, 1, 1, 1, 0],
        ],
    ];
    for fields in bodies {
        let body: Vec<u8> = fields.iter().flat_map(|fields| record(fields)).collect();
        let sent = Bytes::from(Draft::with_body(2, &body).seal());
        let accepted = validate_owned(&sent, &OPEN, DECOMPRESSED_SIZE_MAX).expect("renumbered");
        let checked = accepted.checked();
        let numbers = Records::new(checked.header(), checked.body());
        let numbers: Vec<_> = numbers.map(|it| it.expect("sound").offset.get()).collect();
        assert_eq!(numbers, [0, 1]);
        for (index, fields) in (0..).zip(fields) {
            // Only the offset delta has changed.
            let mut wanted = fields.to_vec();
            wanted[2] = 2 * index;
            let is_present = checked.body().windows(wanted.len()).any(|it| it == wanted);
            assert!(is_present, "{wanted:?}");
        }
    }
    let broken = [record(&NULLS), record(&[0, 0, 4, 1, 1, 0, 9])].concat();
    let rejected = validate_owned(
        &Draft::with_body(2, &broken).seal().into(),
        &OPEN,
        DECOMPRESSED_SIZE_MAX,
    );
    assert!(matches!(
        rejected.map(|_| ()),
        Err(Invalid::Record { batch_index: 1, .. } | Invalid::OffsetDelta { .. })
    ));
}

#[test]
fn incomplete_batch_after_the_first_is_ignored() {
    let good = Draft::one_record().seal();
    for rest in [&b"abc"[..], &good[..good.len() - 1]] {
        let sent = Bytes::from([&good[..], rest].concat());
        let accepted =
            validate_owned(&sent, &OPEN, DECOMPRESSED_SIZE_MAX).expect("accepted, as in Kafka");
        assert_eq!(accepted.checked().bytes(), good);
    }
    let zeros = [&good[..], &[0; 20]].concat();
    assert!(matches!(rejection(&zeros), Invalid::Malformed(_)));
}

#[test]
fn producer_fields_must_be_all_set_or_all_unset() {
    let draft = |id: i64, epoch: i16, sequence: i32, attributes: u8| {
        Draft::one_record()
            .set(position::PRODUCER_ID, &id.to_be_bytes())
            .set(position::PRODUCER_EPOCH, &epoch.to_be_bytes())
            .set(position::BASE_SEQUENCE, &sequence.to_be_bytes())
            .set(position::ATTRIBUTES, &[0, attributes])
            .seal()
    };
    for bad in [
        (1, 0, -1, 0),
        (1, -1, 0, 0),
        (-1, -1, -1, 0x10),
        (1, 0, i32::MIN, 0x10),
    ] {
        let bytes = draft(bad.0, bad.1, bad.2, bad.3);
        assert!(
            matches!(rejection(&bytes), Invalid::ProducerFields { .. }),
            "{bad:?}"
        );
    }
    for good in [
        (1, 0, 0, 0),
        (i64::MAX, i16::MAX, i32::MAX, 0x10),
        (-1, -1, -1, 0),
    ] {
        let bytes = draft(good.0, good.1, good.2, good.3);
        assert!(validate_produced(&bytes, &OPEN).is_ok(), "{good:?}");
    }
}

#[test]
fn first_failing_rule_is_reported() {
    let rules = Rules {
        batch_size_max: ByteCount(10),
        ..OPEN
    };
    let validate = |bytes: &[u8], rules: &Rules| {
        validate_produced(bytes, rules).expect_err("everything is wrong with it")
    };
    // Start with base offset, size, CRC and counts all wrong, then fix them one at a time.
    let wrong_count = Draft::one_record().set(position::RECORD_COUNT, &[0; 4]);
    let mut bytes = wrong_count.seal();
    bytes[position::CRC] ^= 1;
    bytes[position::BASE_OFFSET + 7] = 1;
    assert!(matches!(
        validate(&bytes, &rules),
        Invalid::BaseOffset { .. }
    ));
    bytes[position::BASE_OFFSET + 7] = 0;
    assert!(matches!(validate(&bytes, &rules), Invalid::TooLarge { .. }));
    assert!(matches!(validate(&bytes, &OPEN), Invalid::Checksum(_)));
    bytes[position::CRC] ^= 1;
    assert!(matches!(validate(&bytes, &OPEN), Invalid::Counts { .. }));
}

#[test]
fn batch_size_limit_is_inclusive() {
    let bytes = Draft::one_record().seal();
    let size = ByteCount::of(&bytes);
    let rules = |max| Rules {
        batch_size_max: ByteCount(max),
        ..OPEN
    };
    assert!(validate_produced(&bytes, &rules(size.0)).is_ok());
    assert!(matches!(
        validate_produced(&bytes, &rules(size.0 - 1)),
        Err(Invalid::TooLarge { .. })
    ));
}

#[test]
fn record_size_limit_is_inclusive_and_applies_to_each_compressed_record() {
    let rules = |max| Rules {
        record_size_max: ByteCount(max),
        ..OPEN
    };
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(compression);
        for length in [500, 1000, 1000] {
            let record = NewRecord {
                timestamp: TimestampMs(0),
                key: None,
                value: Some(&[7; 1000][..length]),
                headers: &[],
            };
            builder.push(&record).unwrap();
        }
        let bytes = builder.build().unwrap();
        // The fields around a value take 7 bytes.
        assert!(
            validate_produced(&bytes, &rules(1007)).is_ok(),
            "{compression}"
        );
        match validate_produced(&bytes, &rules(1006)) {
            Ok(_) => assert_eq!(compression, Compression::None),
            Err(Invalid::RecordTooLarge {
                batch_index: 1,
                size: 1007,
                max: 1006,
            }) => assert_ne!(compression, Compression::None),
            Err(other) => unreachable!("{compression}: {other:?}"),
        }
    }
}

fn batch_of(records: &[(i64, Option<&[u8]>)]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    for &(timestamp, key) in records {
        let record = NewRecord {
            timestamp: TimestampMs(timestamp),
            key,
            value: None,
            headers: &[],
        };
        builder.push(&record).expect("fits");
    }
    builder.build().expect("not empty").to_vec()
}

#[test]
fn records_outside_the_timestamp_window_are_listed() {
    let window = TimestampWindow::around(TimestampMs(1000), 100, 10);
    let rules = Rules {
        timestamp_window: window,
        ..OPEN
    };
    // Both bounds are inclusive, and -1 (no timestamp) is always accepted.
    let inside = batch_of(&[(900, None), (1010, None), (-1, None)]);
    assert!(validate_produced(&inside, &rules).is_ok());

    let outside = batch_of(&[(899, None), (1000, None), (1011, None)]);
    let Err(Invalid::Timestamps(errors)) = validate_produced(&outside, &rules) else {
        panic!("not rejected for its timestamps");
    };
    let listed: Vec<_> = errors
        .errors
        .iter()
        .map(|error| (error.batch_index, error.rejection.to_string()))
        .collect();
    let text = |timestamp| format!("timestamp {timestamp} is not within [900, 1010]");
    assert_eq!(listed, [(0, text(899)), (2, text(1011))]);
    assert_eq!(errors.count, 2);

    let append_time_rules = Rules {
        timestamp_type: TimestampType::LogAppendTime,
        ..rules
    };
    assert!(validate_produced(&outside, &append_time_rules).is_ok());
}

#[test]
fn timestamp_window_saturates() {
    let window = TimestampWindow::around(TimestampMs(1000), u64::MAX, u64::MAX);
    assert_eq!(window, TimestampWindow::UNBOUNDED);
}

#[test]
fn compacted_topic_lists_the_records_without_key() {
    let rules = Rules {
        keys: Keys::Required,
        timestamp_window: TimestampWindow::around(TimestampMs(1000), 100, 100),
        ..OPEN
    };
    let keyed = batch_of(&[(1000, Some(b"")), (1000, Some(b"key"))]);
    assert!(validate_produced(&keyed, &rules).is_ok());

    let bytes = batch_of(&[(1000, Some(b"")), (1000, None)]);
    let Err(Invalid::KeysMissing(errors)) = validate_produced(&bytes, &rules) else {
        panic!("not rejected for its keys");
    };
    assert_eq!(errors.errors[0].batch_index, 1);
    assert_eq!(errors.errors[0].rejection, Rejection::KeyMissing);

    // If any timestamp is invalid, the timestamp error takes precedence.
    let both = batch_of(&[(1000, None), (5000, Some(b"key"))]);
    let rejected = validate_produced(&both, &rules);
    assert!(matches!(rejected, Err(Invalid::Timestamps(errors)) if errors.count == 2));
}

#[test]
fn list_of_record_errors_is_bounded_and_counts_them_all() {
    let rules = Rules {
        keys: Keys::Required,
        ..OPEN
    };
    let bytes = batch_of(&vec![(0, None); 1000]);
    let Err(Invalid::KeysMissing(errors)) = validate_produced(&bytes, &rules) else {
        panic!("not rejected for its keys");
    };
    assert_eq!(
        (errors.count, errors.errors.len()),
        (1000, RECORD_ERRORS_MAX)
    );
}

#[test]
fn timestamp_error_takes_precedence_even_if_it_is_not_listed() {
    let rules = Rules {
        keys: Keys::Required,
        timestamp_window: TimestampWindow::around(TimestampMs(0), 10, 10),
        ..OPEN
    };
    let mut records = vec![(0, None); 1000];
    records.push((5000, Some(&b"key"[..])));
    let bytes = batch_of(&records);
    let rejected = validate_produced(&bytes, &rules);
    assert!(matches!(rejected, Err(Invalid::Timestamps(_))));
}

/// Wraps an already compressed body in a batch that declares `record_count` records.
fn with_compressed_body(compression: Compression, record_count: i32, body: &[u8]) -> Vec<u8> {
    let codec = match compression {
        Compression::None => 0,
        Compression::Gzip => 1,
        Compression::Snappy => 2,
        Compression::Lz4 => 3,
        Compression::Zstd => 4,
    };
    Draft::with_body(record_count, body)
        .set(position::ATTRIBUTES, &[0, codec])
        .seal()
}

#[test]
fn bytes_after_a_compressed_body_are_handled_as_in_kafka() {
    for (compression, is_accepted) in [
        (Compression::Gzip, true),
        (Compression::Lz4, true),
        (Compression::Zstd, false),
        (Compression::Snappy, false),
    ] {
        let bytes = Draft::with_body(1, &record(&NULLS)).seal_as(compression);
        let (_, body) = bytes.split_at(record::BATCH_HEADER_SIZE);
        let longer = with_compressed_body(compression, 1, &[body, b"garbage"].concat());
        match validate_produced(&longer, &OPEN) {
            Ok(_) => assert!(is_accepted, "{compression}"),
            Err(rejected) => assert!(
                !is_accepted && matches!(rejected, Invalid::Decompression(_)),
                "{compression}: {rejected}"
            ),
        }
    }
}

#[test]
fn concatenated_streams_are_handled_as_in_kafka() {
    let first = record(&NULLS);
    let second = record(&[0, 0, 2, 1, 1, 0]);
    for (compression, is_accepted) in [
        (Compression::Gzip, true),
        (Compression::Snappy, true),
        (Compression::Zstd, true),
        (Compression::Lz4, false),
    ] {
        let stream = |record: &[u8]| {
            let bytes = Draft::with_body(1, record).seal_as(compression);
            bytes[record::BATCH_HEADER_SIZE..].to_vec()
        };
        let both =
            with_compressed_body(compression, 2, &[stream(&first), stream(&second)].concat());
        assert_eq!(
            validate_produced(&both, &OPEN).is_ok(),
            is_accepted,
            "{compression}"
        );
    }
}

#[test]
fn lz4_frame_without_an_end_mark_is_rejected() {
    for has_checksum in [false, true] {
        let frame = FrameInfo::new().content_checksum(has_checksum);
        let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
        encoder.write_all(&record(&NULLS)).expect("memory suffices");
        // Like that of the Java client, the header then has no content size.
        encoder.flush().expect("memory suffices");
        let body = encoder.finish().expect("memory suffices");
        assert!(
            validate_produced(&with_compressed_body(Compression::Lz4, 1, &body), &OPEN).is_ok()
        );
        let end_size = if has_checksum { 8 } else { 4 };
        for missing in 1..=end_size {
            let truncated =
                with_compressed_body(Compression::Lz4, 1, &body[..body.len() - missing]);
            assert!(
                matches!(rejection(&truncated), Invalid::Decompression(_)),
                "{missing} bytes are missing"
            );
        }
    }
}

#[test]
fn zstd_is_accepted_at_any_level() {
    // Repeat some bytes at a distance greater than the 8 MiB window of level 19.
    let mut random = 7_u32;
    let mut value: Vec<u8> = std::iter::repeat_with(|| {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        random.to_be_bytes()[0]
    })
    .take(9 << 20)
    .collect();
    value.extend_from_within(..100_000);
    let mut batch = BatchBuilder::new(Compression::None);
    let far = NewRecord {
        timestamp: TimestampMs(0),
        key: None,
        value: Some(&value),
        headers: &[],
    };
    batch.push(&far).expect("fits");
    let plain = batch.build().expect("one record");
    let body = &plain[record::BATCH_HEADER_SIZE..];
    let rules = Rules {
        batch_size_max: ByteCount::mib(20),
        ..OPEN
    };
    for (level, window_log) in [(1, 24), (1, 27), (22, 0)] {
        let mut encoder = zstd::Encoder::new(Vec::new(), level).expect("memory suffices");
        let written = if window_log > 0 {
            encoder.window_log(window_log).expect("supported by zstd");
            encoder
                .long_distance_matching(true)
                .expect("supported by zstd");
            encoder.write_all(body).expect("memory suffices");
            let written = encoder.finish().expect("memory suffices");
            assert!(
                written.len() < (9 << 20) + 50_000,
                "the encoder must use a match more than 8 MiB back"
            );
            written
        } else {
            // The frame header declares the full window even for a tiny input, and compressing
            // enough data to fill it would be slow.
            encoder.write_all(&record(&NULLS)).expect("memory suffices");
            encoder.finish().expect("memory suffices")
        };
        let accepted = validate_produced(
            &with_compressed_body(Compression::Zstd, 1, &written),
            &rules,
        )
        .map(|_| ());
        assert!(
            accepted.is_ok(),
            "level {level}, window {window_log}: {accepted:?}"
        );
    }
}

#[test]
fn zstd_window_above_kafkas_limit_is_rejected() {
    let with_window = |window_log| {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).expect("memory suffices");
        encoder.window_log(window_log).expect("supported by zstd");
        encoder.write_all(&record(&NULLS)).expect("memory suffices");
        let body = encoder.finish().expect("memory suffices");
        with_compressed_body(Compression::Zstd, 1, &body)
    };
    assert_eq!(record::ZSTD_WINDOW_SIZE_MAX, 1 << 27);
    assert!(validate_produced(&with_window(27), &OPEN).is_ok());
    let rejected = with_window(28);
    assert!(matches!(rejection(&rejected), Invalid::Decompression(_)));
}

#[test]
fn stored_batch_may_hold_fewer_records_than_offsets_but_not_more() {
    let with = |base: i64, last: i32, count: i32| {
        Draft::one_record()
            .set(position::BASE_OFFSET, &base.to_be_bytes())
            .set(position::LAST_OFFSET_DELTA, &last.to_be_bytes())
            .set(position::RECORD_COUNT, &count.to_be_bytes())
            .seal()
    };
    for (base, last, count) in [(0, 9, 1), (0, 9, 0), (0, 9, 10), (5, i32::MAX, 1)] {
        let bytes = with(base, last, count);
        let checked = check_stored(Batch::parse(&bytes).expect("whole")).expect("sound");
        assert_eq!(checked.end_offset().get(), base + i64::from(last) + 1);
        assert_eq!(checked.max_timestamp_offset_delta(), None);
    }
    for (base, last, count) in [(0, 9, 11), (0, -1, 0), (0, 0, -1), (i64::MAX, 0, 1)] {
        let bytes = with(base, last, count);
        let rejected = check_stored(Batch::parse(&bytes).expect("whole"));
        assert!(
            matches!(rejected, Err(Damaged::Offsets { .. })),
            "{base} {last} {count}"
        );
    }
}

#[test]
fn builder_writes_what_was_pushed() {
    let producer = Producer {
        id: ProducerId(9),
        epoch: ProducerEpoch(2),
        base_sequence: Sequence::ZERO,
    };
    let mut builder = BatchBuilder::new(Compression::Lz4)
        .with_producer(producer)
        .transactional();
    assert!(matches!(builder.build(), Err(record::BuildError::Empty)));
    let headers = [Header {
        key: b"k",
        value: None,
    }];
    let new = |timestamp| NewRecord {
        timestamp: TimestampMs(timestamp),
        key: None,
        value: Some(b"v"),
        headers: &headers,
    };
    builder.push(&new(50)).expect("fits");
    builder.push(&new(40)).expect("fits");
    assert!(matches!(
        builder.push(&new(i64::MIN)),
        Err(record::BuildError::TimestampTooFar { .. })
    ));
    let bytes = builder.build().expect("two records");
    let checked = validate_produced(&bytes, &OPEN).expect("valid");
    assert_eq!(checked.producer(), Some(producer));
    assert_eq!(checked.offset_count(), 2);
    assert_eq!(checked.max_timestamp(), TimestampMs(50));
    assert!(checked.header().attributes().is_transactional());
}
