//! Fuzzes subscription patterns. No input may crash, and a simple pattern is also a valid one.

#![no_main]

use coordinator::Pattern;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&str, &str)| {
    let (text, name) = input;
    let matches = Pattern::for_topics(text).map(|it| it.matches(name));
    if let Some(simple) = Pattern::simple(text) {
        assert_eq!(matches, Ok(simple.matches(name)));
    }
});
