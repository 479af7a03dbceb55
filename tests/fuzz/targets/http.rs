//! Fuzzes the request head and the credentials on the admin port. No input may crash, and a
//! complete head must not depend on what follows it.

#![no_main]

// Included by path, because the rest of the broker would take long to instrument.
#[path = "../../../net/broker/src/http/protocol.rs"]
#[expect(dead_code, reason = "only the parsers are used")]
mod protocol;

use libfuzzer_sys::fuzz_target;
use protocol::{Credentials, Parsed, parse};

fuzz_target!(|input: &[u8]| {
    drop(Credentials::parse(&String::from_utf8_lossy(input)));
    if let Parsed::Complete(request) = parse(input) {
        let header = request.authorization.as_ref();
        drop(header.map(|header| Credentials::parse(header.expose())));
        assert_eq!(parse(&[input, b"more"].concat()), Parsed::Complete(request));
    }
});
