//! Fuzzes addresses, the ranges of `consume`, the JSON lines of `produce` and the table of interrupts
//! that `doctor` reads. No input may crash.

#![no_main]
#![expect(dead_code, reason = "only the parsers are used")]

// Included by path, because the rest of the command line would take long to instrument.
#[path = "../../../net/cli/src/address.rs"]
mod address;
#[path = "../../../net/cli/src/consume/bounds.rs"]
mod bounds;
#[path = "../../../net/cli/src/duration.rs"]
mod duration;
#[path = "../../../net/cli/src/machine/interrupts.rs"]
mod interrupts;
#[path = "../../../net/cli/src/json_record.rs"]
mod json_record;
#[path = "../../../net/cli/src/consume/position.rs"]
mod position;
#[path = "../../../net/cli/src/start_at.rs"]
mod start_at;
#[path = "../../../net/cli/src/timestamp.rs"]
mod timestamp;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    drop(address::host_and_port(&text));
    drop(text.parse::<bounds::Bounds>());
    drop(types::quantity::ambiguity(&text));
    drop(interrupts::Counts::parse(&text));
    drop(json_record::parse(input));
});
