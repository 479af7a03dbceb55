//! The JAAS syntax, and seeded properties of every parser.

use proptest::prelude::*;
use proptest::sample::Index;
use types::Secret;

use super::support::{NOW, PROVIDER, claims, rules, step};
use crate::jaas::{self, Error};
use crate::jwks::KeySet;
use crate::scram::{self, ClientFirst, Hash};
use crate::{ClientExchange, Credentials, Mechanism, ServerExchange, Step};

#[test]
fn jaas_lines_are_read_as_kafka_reads_them() {
    let line = "a.B REQUIRED /* x */ u = \"a;\\\"b\\101\" // y=z\n\tv='c=d' w=e-f_1;";
    let entry = jaas::parse(line).unwrap();
    let options = entry.options.iter();
    let options: Vec<_> = options.map(|(key, it)| (&**key, it.expose())).collect();
    assert_eq!(entry.class, "a.B");
    assert_eq!(options, [("u", "a;\"bA"), ("v", "c=d"), ("w", "e-f_1")]);
    assert!(!format!("{entry:?}").contains("c=d"));
    for (line, want) in [
        ("", Error::NoClass),
        ("M u=\"x\";", Error::NoFlag),
        ("M required u=\"x\"", Error::NoSemicolon),
        ("M required u=\"x;", Error::OpenQuote),
        ("M required u=x v;", Error::Option(2)),
        ("M required; N required;", Error::SeveralModules),
    ] {
        assert_eq!(jaas::parse(line), Err(want), "{line}");
    }
}

#[test]
fn a_jaas_file_has_sections_of_login_modules() {
    let file = "// x\nA{a.B required u=\"};\"; c.D optional;};\nin.A { };";
    let sections = jaas::parse_file(file).unwrap();
    assert_eq!(sections["A"][0].options["u"].expose(), "};");
    assert_eq!(
        (&*sections["A"][1].class, sections["in.A"].len()),
        ("c.D", 0)
    );
    for (file, want) in [
        ("M required;", Error::Section),
        ("A { M required;", Error::Section),
        ("A { M required u=x };", Error::NoSemicolon),
        ("A { }; A { };", Error::RepeatedSection),
    ] {
        assert_eq!(jaas::parse_file(file), Err(want), "{file}");
    }
}

fn message() -> impl Strategy<Value = Vec<u8>> {
    let fields = "([nyp],(a=.)?,)?([nrcpsi]=|auth=Bearer |=2C|=3D|[,=.ä\\x00\\x01]|e30|biws){0,12}";
    prop_oneof![fields.prop_map(String::into_bytes), any::<Vec<u8>>()]
}

proptest! {
    #[test]
    fn arbitrary_messages_never_authenticate(first in message(), second in message()) {
        for mechanism in Mechanism::ALL {
            for opening in [&first[..], b"n,,n=a=3D=2Cb,r=abc"] {
                let mut server = ServerExchange::new(mechanism);
                for message in [opening, &second] {
                    let is_accepted = matches!(step(&mut server, message, 0), Step::Accepted(..));
                    prop_assert!(!is_accepted);
                }
            }
        }
        prop_assert!(KeySet::parse(&first).is_err());
        let (user, password) = ("a".to_owned(), Secret::new("b"));
        let credentials = Credentials::Scram { hash: Hash::Sha256, user, password };
        prop_assert!(ClientExchange::start(&credentials, [1; 32]).0.respond(&first).is_err());
    }

    #[test]
    fn a_token_with_any_bit_flipped_is_rejected(position: Index, bit in 0..7_u8) {
        let mut token = PROVIDER.token(&claims()).into_bytes();
        *position.get_mut(&mut token) ^= 1 << bit;
        let token = String::from_utf8(token).unwrap();
        prop_assert!(rules().validate(&token, &PROVIDER.keys, NOW).is_err());
    }

    #[test]
    fn scram_names_round_trip(name in "[a=,2C3Dä]{1,12}") {
        let message = format!("n,,n={},r=x", scram::escape(&name));
        prop_assert_eq!(ClientFirst::parse(message.as_bytes()).unwrap().user, name);
    }

    #[test]
    fn quoted_jaas_values_round_trip(value in "[a0\\\\\"'; =/*\\n\\rä]{0,20}") {
        let entry = jaas::parse(&format!("M required p={};", jaas::quote(&value))).unwrap();
        prop_assert_eq!(entry.options["p"].expose(), &value);
        prop_assert!(jaas::parse(&value).is_err());
        let file = format!("A {{ M required p={}; }};", jaas::quote(&value));
        prop_assert_eq!(&jaas::parse_file(&file).unwrap()["A"], &[entry]);
    }
}
