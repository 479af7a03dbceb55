//! Fuzzes Avro schemas and data. No input may crash or hang, and what is decoded must be JSON.

#![no_main]

// Included by path, because the rest of the command line would take long to instrument.
#[path = "../../../net/cli/src/consume/avro.rs"]
mod avro;
#[path = "../../../net/cli/src/consume/avro_schema.rs"]
mod avro_schema;

mod failure {
    pub(crate) type Failure = Box<dyn std::error::Error>;
}

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (Vec<String>, &[u8])| {
    let (schemas, datum) = input;
    if let Ok(json) = avro::AvroSchema::parse(&schemas).and_then(|it| it.to_json(datum)) {
        serde_json::from_slice::<serde::de::IgnoredAny>(&json).unwrap();
    }
});
