//! Fuzzes the server side of a TLS handshake. No input may complete one or yield plaintext.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use runtime::Records;
use tls::{Authority, ClientAuth, ServerTls, Settings, StoreContents};

static SERVER: LazyLock<ServerTls> = LazyLock::new(|| {
    let authority = Authority::new("Fuzz").expect("the name is valid");
    let own = authority
        .issue("CN=node", &[])
        .expect("the subject is valid");
    let trusted = authority.certificate_pem();
    let settings = Settings::from_properties(|key| match key {
        "ssl.keystore.key" => Some(own.key_pem.expose()),
        "ssl.keystore.certificate.chain" => Some(&own.certificate_pem),
        "ssl.truststore.certificates" => Some(&trusted),
        _ => None,
    });
    let settings = settings.expect("the settings are valid");
    let contents = StoreContents::read(&settings).expect("the stores are inline");
    ServerTls::new(&settings, &contents, ClientAuth::Required, tls::now()).expect("they are valid")
});

// The first byte is the size of the pieces in which the rest arrives.
fuzz_target!(|input: &[u8]| {
    let Some((&step, rest)) = input.split_first() else {
        return;
    };
    let mut cipher = SERVER.cipher().expect("the settings are valid");
    let mut records = Records::default();
    for piece in rest.chunks(usize::from(step) + 1) {
        records.incoming.extend_from_slice(piece);
        let _failed = cipher.decrypt(&mut records, &mut |_| panic!("there is no session"));
        assert!(cipher.is_handshaking());
    }
});
