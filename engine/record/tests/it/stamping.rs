//! Stamping sets the fields that the leader owns and changes nothing else.

use record::{
    BATCH_HEADER_SIZE, Batch, BatchBuilder, CheckedBatch, Compression, DECOMPRESSED_SIZE_MAX,
    NewRecord, Records, Rules, Stamp, TimestampType, check_stored, recompress, stamp,
    stamp_log_append_time, stamp_max_timestamp, validate_owned, validate_produced,
};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use crate::draft::{Draft, OPEN, golden, position};

fn offset_and_epoch() -> (Offset, LeaderEpoch) {
    (
        Offset::new(1 << 40).expect("positive"),
        LeaderEpoch::new(7).expect("positive"),
    )
}

fn stored(checked: &CheckedBatch<'_>, log_append_time: Option<TimestampMs>) -> Vec<u8> {
    let (base_offset, leader_epoch) = offset_and_epoch();
    let header = checked.stamped_header(&Stamp {
        base_offset,
        leader_epoch,
        log_append_time,
    });
    [&header[..], checked.body()].concat()
}

#[test]
fn stamp_changes_sixteen_bytes_at_most_and_keeps_the_checksum() {
    let good = golden("gzip");
    let (base_offset, leader_epoch) = offset_and_epoch();
    let mut stamped = good.clone();
    stamp(&mut stamped, base_offset, leader_epoch);
    assert_eq!(stamped[8..12], good[8..12]);
    assert_eq!(stamped[16..], good[16..]);
    let checked = check_stored(Batch::parse(&stamped).expect("whole")).expect("sound");
    assert_eq!(checked.base_offset(), base_offset);
    assert_eq!(checked.end_offset(), base_offset.advance(4));
    assert_eq!(checked.header().leader_epoch(), Some(leader_epoch));
}

#[test]
fn stamped_header_and_stamping_in_place_agree() {
    let good = golden("zstd");
    let checked = validate_produced(&good, &OPEN).expect("good");
    let (base_offset, leader_epoch) = offset_and_epoch();
    let mut in_place = good.clone();
    stamp(&mut in_place, base_offset, leader_epoch);
    assert_eq!(stored(&checked, None), in_place);

    let now = TimestampMs(1_800_000_000_000);
    stamp_log_append_time(&mut in_place, now);
    assert_eq!(stored(&checked, Some(now)), in_place);
}

#[test]
fn log_append_time_applies_to_every_record_and_updates_the_crc() {
    let mut bytes = golden("none");
    stamp_log_append_time(&mut bytes, TimestampMs(42));
    let checked = check_stored(Batch::parse(&bytes).expect("whole")).expect("sound");
    assert_eq!(checked.max_timestamp(), TimestampMs(42));
    let header = checked.header();
    assert_eq!(
        header.attributes().timestamp_type(),
        TimestampType::LogAppendTime
    );
    for record in Records::new(header, checked.body()) {
        assert_eq!(record.expect("well-formed").timestamp, TimestampMs(42));
    }
}

#[test]
fn log_append_time_is_encoded_as_in_kafka() {
    let mut bytes = golden("none");
    stamp_log_append_time(&mut bytes, TimestampMs(1_700_000_009_999));
    let kafka = golden("log_append_time");
    // Kafka's builder also uses the append time as the base timestamp, so compare only the
    // attributes and the max timestamp.
    assert_eq!(
        bytes[position::ATTRIBUTES..23],
        kafka[position::ATTRIBUTES..23]
    );
    assert_eq!(
        bytes[position::MAX_TIMESTAMP..position::PRODUCER_ID],
        kafka[position::MAX_TIMESTAMP..position::PRODUCER_ID]
    );
}

#[test]
fn wrong_max_timestamp_from_a_client_is_corrected() {
    let bytes = Draft::one_record()
        .set(position::MAX_TIMESTAMP, &5_i64.to_be_bytes())
        .seal();
    let checked = validate_produced(&bytes, &OPEN).expect("accepted");
    assert_eq!(checked.max_timestamp(), TimestampMs(1000));
    let stored = stored(&checked, None);
    let again = check_stored(Batch::parse(&stored).expect("whole")).expect("sound");
    assert_eq!(again.header().max_timestamp(), TimestampMs(1000));

    let mut in_place = bytes.clone();
    stamp_max_timestamp(&mut in_place, TimestampMs(1000));
    assert_eq!(in_place[8..12], stored[8..12]);
    assert_eq!(in_place[16..], stored[16..]);
}

#[test]
fn log_append_time_flag_from_a_client_is_cleared_on_a_create_time_topic() {
    let bytes = Draft::one_record()
        .set(position::ATTRIBUTES, &[0, 8])
        .seal();
    let checked = validate_produced(&bytes, &OPEN).expect("accepted");
    let stored = stored(&checked, None);
    let again = check_stored(Batch::parse(&stored).expect("whole")).expect("sound");
    let attributes = again.header().attributes();
    assert_eq!(attributes.timestamp_type(), TimestampType::CreateTime);
    assert_eq!(again.max_timestamp(), TimestampMs(1000));
}

#[test]
fn large_batch_is_stamped_correctly_and_uses_its_early_copy() {
    let value: Vec<u8> = (0..3_000_000_u32).map(|at| at.to_be_bytes()[3]).collect();
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: TimestampMs(1000),
        key: None,
        value: Some(&value),
        headers: &[],
    };
    builder.push(&record).expect("fits");
    let sent = builder.build().expect("one record");
    let rules = Rules {
        batch_size_max: ByteCount::mib(4),
        ..OPEN
    };
    let owned = validate_owned(&sent, &rules, DECOMPRESSED_SIZE_MAX).expect("valid");
    let owned = owned.copied();
    let checked = owned.checked();
    let (base_offset, leader_epoch) = offset_and_epoch();
    let stamp = Stamp {
        base_offset,
        leader_epoch,
        log_append_time: Some(TimestampMs(42)),
    };
    let in_two_pieces = [&checked.stamped_header(&stamp)[..], checked.body()].concat();
    let mut copies = 0;
    for _ in 0..2 {
        let stamped: bytes::Bytes = checked.stamped(&stamp, |header, body| {
            copies += 1;
            [&header[..], body].concat().into()
        });
        assert!(stamped == in_two_pieces);
        let again = check_stored(Batch::parse(&stamped).expect("whole")).expect("sound");
        assert_eq!(again.max_timestamp(), TimestampMs(42));
    }
    assert_eq!(copies, 1, "the first call uses the early copy");
}

#[test]
fn recompressing_keeps_records_and_every_other_field() {
    let bytes = golden("idempotent");
    let checked = validate_produced(&bytes, &OPEN).expect("good");
    for compression in Compression::ALL {
        let Some(other) = recompress(&checked, compression).expect("sound") else {
            assert_eq!(compression, Compression::None);
            continue;
        };
        let again = validate_produced(&other, &OPEN).expect("still good");
        assert_eq!(again.header().attributes().compression(), Ok(compression));
        assert_eq!(again.producer(), checked.producer());
        assert_eq!(again.max_timestamp(), checked.max_timestamp());
        let back = recompress(&again, Compression::None).expect("sound");
        assert_eq!(back.expect("another codec"), bytes);
    }
    assert!(checked.bytes().len() > BATCH_HEADER_SIZE);
}
