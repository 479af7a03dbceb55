//! Fuzzes what reads a client's certificate before it is trusted: its subject and mapping rules.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use tls::{Certificate, MappingRules};

static RULES: LazyLock<MappingRules> = LazyLock::new(|| {
    let rules = "RULE:^CN=(.*?),OU=(.*)$/$1@$2/L,RULE:(.*)/$1/";
    MappingRules::parse(rules).expect("the rules are valid")
});

fuzz_target!(|input: &[u8]| {
    if let Some(certificate) = Certificate::parse(input) {
        assert!(!certificate.subject.contains('\0'));
        let _name = RULES.apply(&certificate.subject);
        let _valid = certificate.check_validity(0);
        let _matches = certificate.is_for_host("localhost");
    }
    let _name = RULES.apply(&String::from_utf8_lossy(input));
});
