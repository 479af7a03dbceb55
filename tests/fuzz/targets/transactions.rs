//! Fuzzes the records of `__transaction_state`. Whatever is decoded must survive a round trip.

#![no_main]

use libfuzzer_sys::fuzz_target;
use transaction::Record;

const KEY: &[u8] = b"\0\0\0\x01t";

fuzz_target!(|input: &[u8]| {
    drop(Record::decode(input, None));
    if let Ok(record) = Record::decode(KEY, Some(input)) {
        assert!(Record::decode(KEY, record.value().as_deref()).is_ok());
    }
});
