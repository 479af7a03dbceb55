//! Fuzzes the header of the PROXY protocol. No input may crash or be waited for without a limit, and
//! a complete header must not depend on what follows it.

#![no_main]

use libfuzzer_sys::fuzz_target;
use wire::proxy::{HEADER_SIZE_MAX, parse};

fuzz_target!(|input: &[u8]| {
    match parse(input) {
        Ok(Some(header)) => {
            assert_eq!(parse(&input[..header.size]), Ok(Some(header)));
            assert_eq!(parse(&input[..header.size - 1]), Ok(None));
        }
        Ok(None) => assert!(input.len() < HEADER_SIZE_MAX),
        Err(_) => {}
    }
});
