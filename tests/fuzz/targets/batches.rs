//! Fuzzes the validation of produced batches. It must never panic, and the records of an accepted
//! batch must be readable.

#![no_main]

use libfuzzer_sys::fuzz_target;
use record::{Batch, Batches, Keys, Records, Rules, TimestampType, TimestampWindow};
use record::{decompress, validate_produced_within};
use types::ByteCount;

/// The position of the checksum, which covers everything after it.
const CRC: std::ops::Range<usize> = 17..21;

/// Larger decompressed sizes would not reach any new code.
const DECOMPRESSED_MAX: ByteCount = ByteCount::mib(1);

const RULES: Rules = Rules {
    batch_size_max: ByteCount::mib(1),
record_size_max: Rules::ANY_RECORD_SIZE,
    timestamp_type: TimestampType::CreateTime,
    timestamp_window: TimestampWindow::UNBOUNDED,
    keys: Keys::Optional,
};

fuzz_target!(|bytes: &[u8]| {
    let mut bytes = bytes.to_vec();
    Batches::new(&bytes).for_each(drop);
    // Fix the checksum, which the fuzzer cannot guess, so that it reaches the checks after it.
    if bytes.len() > CRC.end {
        let crc = crc32c::crc32c(&bytes[CRC.end..]);
        bytes[CRC].copy_from_slice(&crc.to_be_bytes());
    }
    if validate_produced_within(&bytes, &RULES, DECOMPRESSED_MAX).is_err() {
        return;
    }
    let (batch, _) = Batch::split_first(&bytes).expect("the batch passed validation");
    let body = decompress(&batch, DECOMPRESSED_MAX).expect("validation decompressed the batch");
    for record in Records::new(batch.header(), &body) {
        record.expect("validation parsed the record");
    }
});
