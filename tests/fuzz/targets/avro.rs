//! Fuzzes frames, Avro schemas and data. No input may crash or hang, and the result must be JSON.

#![no_main]

// Included by path, because the rest of the command line would take long to instrument.
#[path = "../../../net/cli/src/consume/avro.rs"]
mod avro;
#[path = "../../../net/cli/src/consume/avro_json.rs"]
mod avro_json;
#[path = "../../../net/cli/src/consume/avro_schema.rs"]
mod avro_schema;
#[path = "../../../net/cli/src/consume/frame.rs"]
mod frame;
#[path = "../../../net/cli/src/consume/json.rs"]
mod json;

mod failure {
    pub(crate) type Failure = Box<dyn std::error::Error>;
}

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (Vec<String>, &[u8])| {
    let (schemas, datum) = input;
    if let Some(mut frame) = frame::Frame::from_header(datum, datum) {
        assert!(frame.take_indexes().is_none_or(|it| !it.is_empty()));
    }
    if let Ok(json) = avro::AvroSchema::parse(&schemas).and_then(|it| it.to_json(datum)) {
        serde_json::from_slice::<serde::de::IgnoredAny>(&json).unwrap();
    }
});
