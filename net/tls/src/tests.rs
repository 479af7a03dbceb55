//! Tests of stores and handshakes, with both sides in memory.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use types::cipher::{Cipher, Records};

use crate::rustls::pki_types::CertificateDer;
use crate::rustls::pki_types::pem::PemObject as _;
use crate::{
    Authority, Certificate, ClientAuth, ClientTls, HttpClient, Issued, NodeKey, ServerTls,
    Settings, StoreContents, now,
};

type Properties = BTreeMap<&'static str, String>;

fn stores(own: Option<&Issued>, trusted: &Authority) -> Properties {
    let mut set = Properties::from([("ssl.truststore.certificates", trusted.certificate_pem())]);
    if let Some(own) = own {
        set.insert("ssl.keystore.key", own.key_pem.expose().replace('\n', " "));
        set.insert(
            "ssl.keystore.certificate.chain",
            own.certificate_pem.clone(),
        );
    }
    set
}

fn settings(properties: &Properties) -> Result<Settings, crate::Error> {
    Settings::from_properties(|key| properties.get(key).map(String::as_str))
}

fn server(properties: &Properties, auth: ClientAuth) -> Result<ServerTls, crate::Error> {
    let settings = settings(properties)?;
    ServerTls::new(&settings, &StoreContents::read(&settings)?, auth, now())
}

fn client(properties: &Properties, host: &str) -> Box<dyn Cipher> {
    let settings = settings(properties).expect("the settings are valid");
    let client = ClientTls::new(&settings).expect("the stores are valid");
    client.cipher(host).expect("the host is valid")
}

struct End {
    cipher: Box<dyn Cipher>,
    records: Records,
    received: Vec<u8>,
}

impl End {
    fn new(cipher: Box<dyn Cipher>) -> Self {
        let (records, received) = Default::default();
        Self {
            cipher,
            records,
            received,
        }
    }

    /// Delivers bytes in pieces of `step`.
    fn receive(&mut self, bytes: &[u8], step: usize) -> io::Result<()> {
        for piece in bytes.chunks(step).chain([&[][..]]) {
            self.records.incoming.extend_from_slice(piece);
            let mut keep = |data: &[u8]| self.received.extend_from_slice(data);
            self.cipher.decrypt(&mut self.records, &mut keep)?;
        }
        Ok(())
    }
}

/// Runs a handshake. Returns both ends, or the errors of the client and the server.
fn connect(client: Box<dyn Cipher>, server: Box<dyn Cipher>) -> Result<[End; 2], [String; 2]> {
    let mut ends = [End::new(client), End::new(server)];
    let mut errors = [String::new(), String::new()];
    for side in [0, 1, 0, 1, 0, 1] {
        let bytes = ends[1 - side].records.outgoing.split();
        if errors[side].is_empty()
            && let Err(error) = ends[side].receive(&bytes, 100)
        {
            errors[side] = error.to_string();
        }
    }
    if errors.iter().all(String::is_empty) {
        assert!(ends.iter().all(|end| !end.cipher.is_handshaking()));
        return Ok(ends);
    }
    Err(errors)
}

fn listener(authority: &Authority, auth: ClientAuth) -> ServerTls {
    let own = authority.issue("CN=broker", &["localhost", "::1"]);
    let own = own.expect("the subject is valid");
    server(&stores(Some(&own), authority), auth).expect("the stores are valid")
}

#[test]
fn both_versions_carry_data_and_identify_the_client() {
    let root = Authority::new("Root").unwrap();
    let issuer = root.intermediate("Issuer").unwrap();
    let alice = issuer.issue("CN=alice,O=Example", &[]).unwrap();
    let listener = listener(&root, ClientAuth::Required);
    for (version, host) in [("TLSv1.2", "localhost"), ("TLSv1.3", "[::1]")] {
        let mut properties = stores(Some(&alice), &root);
        properties.insert("ssl.enabled.protocols", version.to_owned());
        let ends = connect(client(&properties, host), listener.cipher().unwrap());
        let [mut client, mut server] = ends.unwrap();
        let certificate = Certificate::parse(server.cipher.peer_credential().unwrap());
        assert_eq!(certificate.unwrap().subject, "CN=alice,O=Example");
        let data: Vec<u8> = (0..=255).cycle().take(70_000).collect();
        client.cipher.encrypt(&mut client.records, &data).unwrap();
        client.cipher.close(&mut client.records).unwrap();
        server
            .receive(&client.records.outgoing.split(), 7001)
            .unwrap();
        assert!(server.received == data && server.cipher.is_closed_by_peer());
        // Responses still reach a client that has closed its side.
        server.cipher.encrypt(&mut server.records, b"last").unwrap();
        client.receive(&server.records.outgoing, 1).unwrap();
        assert_eq!(client.received, b"last");
    }
}

#[test]
fn a_rejected_client_certificate_is_named_with_the_cause() {
    let root = Authority::new("Root").unwrap();
    let foreign = Authority::new("Other").unwrap().issue("CN=a", &[]).unwrap();
    let forged = Authority::new("Root").unwrap().issue("CN=a", &[]).unwrap();
    let issuer = root.intermediate("Issuer").unwrap();
    let mut incomplete = issuer.issue("CN=a", &[]).unwrap();
    incomplete.certificate_pem =
        (incomplete.certificate_pem).replace(&issuer.certificate_pem(), "");
    for (own, auth, want) in [
        (None, ClientAuth::Required, "sent no certificate"),
        (
            Some(&foreign),
            ClientAuth::Requested,
            "\"CN=a\" is not trusted: its issuer \"CN=Other\"",
        ),
        (
            Some(&forged),
            ClientAuth::Required,
            "not signed by the \"CN=Root\"",
        ),
        (
            Some(&incomplete),
            ClientAuth::Required,
            "an intermediate certificate is missing",
        ),
    ] {
        let client = client(&stores(own, &root), "localhost");
        let errors = connect(client, listener(&root, auth).cipher().unwrap());
        let [client, server] = errors.err().unwrap();
        assert!(server.contains(want), "{server}");
        assert!(client.contains("alert"), "{client}");
    }
    let anonymous = client(&stores(None, &root), "localhost");
    let requested = listener(&root, ClientAuth::Requested).cipher().unwrap();
    let [_, server] = connect(anonymous, requested).unwrap();
    assert_eq!(server.cipher.peer_credential(), None);
}

#[test]
fn a_client_verifies_the_server() {
    let (root, other) = (
        Authority::new("Root").unwrap(),
        Authority::new("Other").unwrap(),
    );
    let listener = listener(&root, ClientAuth::None);
    let error = |properties: &Properties, host| {
        let errors = connect(client(properties, host), listener.cipher().unwrap()).err();
        errors.map_or_default(|[client, _]| client)
    };
    let (mut trusting, mut foreign) = (stores(None, &root), stores(None, &other));
    for host in ["example.com", "127.0.0.1", "broker"] {
        assert!(error(&trusting, host).contains("is not for the host name"));
    }
    for properties in [&mut trusting, &mut foreign] {
        properties.insert("ssl.endpoint.identification.algorithm", String::new());
    }
    assert_eq!(error(&trusting, "example.com"), "");
    assert!(error(&foreign, "localhost").contains("is not trusted"));

    let settings = settings(&{
        let expired = root.issue_for("CN=old", &["localhost"], 0..86_400).unwrap();
        stores(Some(&expired), &root)
    });
    let settings = settings.unwrap();
    let contents = StoreContents::read(&settings).unwrap();
    let outdated = ServerTls::new(&settings, &contents, ClientAuth::None, 1).unwrap();
    let errors = connect(client(&trusting, "localhost"), outdated.cipher().unwrap());
    let want = "the certificate of \"CN=old\" expired at 1970-01-02T00:00:00Z";
    assert_eq!(errors.err().unwrap()[0], want);
}

#[test]
fn nodes_see_each_others_keys() {
    let (dialer, listener) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    let [client, server] = connect(dialer.client().unwrap(), listener.server().unwrap()).unwrap();
    assert_eq!(client.cipher.peer_credential(), Some(listener.public()));
    assert_eq!(server.cipher.peer_credential(), Some(dialer.public()));
    assert_ne!(dialer.public(), listener.public());
}

/// Returns the directory of the stores that `tests/openssl/make` has written.
fn made_by_openssl() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/openssl")
}

#[test]
fn stores_are_recognized_by_content_and_errors_name_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, parts: &[&[u8]]| {
        std::fs::write(directory.path().join(name), parts.concat()).unwrap();
    };
    let root = Authority::new("Root").unwrap();
    let expired = root.issue_for("CN=old", &[], 0..1).unwrap();
    for entry in made_by_openssl().join("formats").read_dir().unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), directory.path().join(entry.file_name())).unwrap();
    }
    let key = &std::fs::read(directory.path().join("key")).unwrap();
    let cert = &std::fs::read(directory.path().join("cert")).unwrap();
    write("mismatch", &[expired.key_pem.expose().as_bytes(), cert]);
    write("expired", &[expired.keystore_pem().expose().as_bytes()]);
    write("truncated", &[key, &cert[..100]]);
    write("java", &[b"\xfe\xed\xfe\xed\0\0\0\x02"]);
    write("text", &[b"s3cret"]);

    for (name, password, want) in [
        ("new.p12", "s3cret", ""),
        ("old.p12", "s3cret", ""),
        ("pbes2.pem", "s3cret", ""),
        ("3des.pem", "s3cret", ""),
        ("sec1.pem", "", ""),
        ("scrypt.pem", "s3cret", ""),
        ("new.p12", "s3cret ", "ssl.keystore.password is wrong"),
        ("pbes2.pem", "s3cret!", "ssl.key.password is wrong"),
        ("3des.pem", "s3cret!", "ssl.key.password is wrong"),
        ("traditional.pem", "s3cret", "openssl pkcs8 -topk8"),
        ("key", "", "there is no certificate"),
        ("cert", "", "there is no private key"),
        (
            "mismatch",
            "",
            "does not match the certificate of \"CN=broker\"",
        ),
        ("expired", "", "\"CN=old\" expired at 1970"),
        ("truncated", "", "may be truncated"),
        ("java", "", "the JKS store is damaged"),
        ("text", "", "neither PEM, PKCS12 nor JKS"),
        ("absent", "", "No such file"),
    ] {
        let path = directory.path().join(name).display().to_string();
        let properties = Properties::from([
            ("ssl.keystore.location", path.clone()),
            ("ssl.keystore.password", password.to_owned()),
        ]);
        match server(&properties, ClientAuth::None).map_err(|it| it.to_string()) {
            Ok(loaded) => assert_eq!((&*loaded.chain()[0].subject, want), ("CN=broker", "")),
            Err(error) => {
                assert!(!want.is_empty() && error.contains(want), "{error}");
                assert!(
                    error.contains(&path) && !error.contains("s3cret"),
                    "{error}"
                );
            }
        }
    }

    let named = std::fs::read(directory.path().join("name.der")).unwrap();
    assert_eq!(
        Certificate::parse(&named).unwrap().subject,
        r"1.2.840.113549.1.9.1=#1603614062,CN=\ Grün \#1\=\<a\>\ ,OU=x+UID=y,O=A\, B,DC=com"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_damaged_certificate_has_a_different_name_or_none(at: usize, byte: u8) {
        let root = Authority::new("Root").unwrap();
        let pem = root.issue("CN=alice,O=Example", &["a"]).unwrap().certificate_pem;
        let mut der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec();
        let name = der.windows(5).position(|it| it == b"alice").unwrap();
        let at = at % der.len();
        let is_renamed = (name..name + 5).contains(&at) && der[at] != byte;
        der[at] = byte;
        if let Some(parsed) = Certificate::parse(&der) {
            prop_assert!(!is_renamed || parsed.subject != "CN=alice,O=Example");
        }
    }

    #[test]
    fn a_damaged_hello_never_completes_a_handshake(at: usize, bit in 0..8u8, step in 1..300usize) {
        let root = Authority::new("Root").unwrap();
        let mut client = End::new(client(&stores(None, &root), "localhost"));
        let mut server = End::new(listener(&root, ClientAuth::None).cipher().unwrap());
        client.receive(&[], 1).unwrap();
        let mut hello = client.records.outgoing.split();
        // The transcript does not cover the record header.
        let at = 5 + at % (hello.len() - 5);
        hello[at] ^= 1 << bit;
        let _first = server.receive(&hello, step);
        let _second = client.receive(&server.records.outgoing.split(), step);
        let _third = server.receive(&client.records.outgoing.split(), step);
        prop_assert!(server.cipher.is_handshaking() && server.received.is_empty());
    }
}

/// Responds to every HTTP request over TLS with the same body, and returns the port.
#[expect(clippy::disallowed_methods, reason = "the HTTP client blocks")]
fn serve_https(listener: ServerTls) -> u16 {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = socket.local_addr().expect("it is bound").port();
    let respond = move |mut stream: TcpStream| -> io::Result<()> {
        let (mut end, mut buffer) = (End::new(listener.cipher()?), [0; 4096]);
        while !end.received.ends_with(b"\r\n\r\n") {
            let count = stream.read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            end.receive(&buffer[..count], count)?;
            stream.write_all(&end.records.outgoing.split())?;
        }
        let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nkeys";
        end.cipher.encrypt(&mut end.records, response)?;
        stream.write_all(&end.records.outgoing)
    };
    std::thread::spawn(move || socket.incoming().flatten().map(respond).for_each(drop));
    port
}

#[test]
fn a_body_arrives_intact_whatever_the_number_of_its_records_and_sends() {
    let root = Authority::new("Root").unwrap();
    let server = listener(&root, ClientAuth::None);
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://localhost:{}/", socket.local_addr().unwrap().port());
    let settings = settings(&stores(None, &root)).unwrap();
    let config = ureq::Agent::config_builder().max_idle_connections(0);
    let agent = crate::http_agent(config, Some(&settings), None).unwrap();
    for size in [1, 1024, 1025, 127 * 1024, 128 * 1024, 1_000_000] {
        let body: Vec<u8> = (0..251).cycle().take(size).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| agent.put(url.as_str()).send(&body[..]).map(drop).unwrap());
            let mut stream = socket.accept().unwrap().0;
            let mut end = End::new(server.cipher().unwrap());
            let mut buffer = [0; 8192];
            // The head has no zero, and the body begins with one.
            let start = |received: &[u8]| received.iter().position(|&it| it == 0);
            while start(&end.received).is_none_or(|at| end.received.len() < at + size) {
                let count = stream.read(&mut buffer).unwrap();
                end.receive(&buffer[..count], count).unwrap();
                stream.write_all(&end.records.outgoing.split()).unwrap();
            }
            assert!(end.received.ends_with(&body), "{size}");
            let response = b"HTTP/1.1 204 No Content\r\n\r\n";
            end.cipher.encrypt(&mut end.records, response).unwrap();
            stream.write_all(&end.records.outgoing).unwrap();
        });
    }
}

/// The class of Pulsar's CVE-2022-33682, in which a peer's host name was not verified.
#[test]
fn an_identity_provider_must_have_a_trusted_certificate_for_its_name() {
    let root = Authority::new("Root").unwrap();
    let port = serve_https(listener(&root, ClientAuth::None));
    let get = |trusted: &Authority, host: &str| {
        let settings = settings(&stores(None, trusted)).unwrap();
        let client = HttpClient::new(&format!("https://{host}:{port}/"), &settings);
        client.unwrap().get().map_err(|error| error.to_string())
    };
    assert_eq!(get(&root, "localhost").unwrap(), b"keys");
    let misnamed = get(&root, "127.0.0.1").unwrap_err();
    assert!(misnamed.contains("is not for the host name"), "{misnamed}");
    let foreign = get(&Authority::new("Other").unwrap(), "localhost").unwrap_err();
    assert!(foreign.contains("is not in the trust store"), "{foreign}");
}

#[test]
fn a_tunnel_through_a_proxy_verifies_the_server_behind_it() {
    let root = Authority::new("Root").unwrap();
    let port = serve_https(listener(&root, ClientAuth::None));
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let tunnel = || {
        let mut client = proxy.accept().unwrap().0;
        let lines = io::BufRead::lines(io::BufReader::new(&client)).map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &server, &mut &client));
            io::copy(&mut &client, &mut &server).ok();
            server.shutdown(std::net::Shutdown::Both).ok();
        });
        head[0].clone()
    };
    let settings = settings(&stores(None, &root)).unwrap();
    let address = ureq::Proxy::new(&format!("http://{}", proxy.local_addr().unwrap())).ok();
    let config = ureq::Agent::config_builder().max_idle_connections(0);
    let agent = crate::http_agent(config, Some(&settings), address).unwrap();
    for (host, want) in [
        ("localhost", "keys"),
        ("127.0.0.1", "is not for the host name"),
    ] {
        std::thread::scope(|scope| {
            let line = scope.spawn(tunnel);
            let response = agent.get(format!("https://{host}:1/")).call();
            let body = response.and_then(|it| it.into_body().read_to_string());
            let text = body.unwrap_or_else(|it| crate::explain_http(it).to_string());
            assert!(text.contains(want), "{text}");
            assert_eq!(line.join().unwrap(), format!("CONNECT {host}:1 HTTP/1.1"));
        });
    }
}

/// Uses a key store against a trust store, once as a client and once as a server, and in both
/// versions of TLS unless `more` names one. Returns the verdicts of the trusting side.
fn verdicts(
    directory: &Path,
    (own, trusted): (&str, &str),
    more: &[(&'static str, &str)],
) -> Vec<String> {
    let root = Authority::new("Root").expect("the name is valid");
    let other = root
        .issue("CN=other", &["localhost"])
        .expect("the subject is valid");
    let path = |name| directory.join(name).display().to_string();
    let mut verdicts = Vec::new();
    for version in ["TLSv1.2", "TLSv1.3"] {
        let (mut holder, mut truster) = (stores(None, &root), stores(Some(&other), &root));
        holder.insert("ssl.keystore.location", path(own));
        truster.remove("ssl.truststore.certificates");
        truster.insert("ssl.truststore.location", path(trusted));
        holder.insert("ssl.enabled.protocols", version.to_owned());
        for &(key, value) in more {
            let side = if key.starts_with("ssl.truststore") {
                &mut truster
            } else {
                &mut holder
            };
            side.insert(key, value.to_owned());
        }
        for (from, to, side) in [(&holder, &truster, 1), (&truster, &holder, 0)] {
            let verdict = match server(to, ClientAuth::Required) {
                Ok(listener) if server(from, ClientAuth::None).is_ok() => {
                    let ends = connect(
                        client(from, "localhost"),
                        listener.cipher().expect("it starts"),
                    );
                    ends.err()
                        .map(|errors| format!("{} ({})", errors[side], errors[1 - side]))
                }
                Ok(_) => server(from, ClientAuth::None)
                    .err()
                    .map(|it| it.to_string()),
                Err(error) => Some(error.to_string()),
            };
            verdicts.push(verdict.unwrap_or_default());
        }
    }
    verdicts
}

fn assert_verdicts(verdicts: &[String], want: &str, name: &str) {
    let is_right = |it: &String| it.contains(want) && it.is_empty() == want.is_empty();
    assert!(verdicts.iter().all(is_right), "{name}: {verdicts:#?}");
}

#[test]
fn certificates_are_judged_as_java_judges_them() {
    let directory = made_by_openssl().join("authorities");
    let plain = CertificateDer::from_pem_file(directory.join("plain.crt")).unwrap();
    assert!(Certificate::parse(&plain).unwrap().is_version_1);
    for (own, trusted, want) in [
        ("sha512", "p384", ""),
        ("of_p521", "p521", ""),
        ("sha1", "rsa", ""),
        ("salt_max", "rsa", ""),
        ("salt_20", "rsa", ""),
        ("salt_0", "rsa", ""),
        ("of_pss", "pss", ""),
        ("forged_pss", "rsa", "was not signed by"),
        ("md5", "rsa", "signature algorithm that is not supported"),
        ("alice", "alice", ""),
        ("p384", "p384", ""),
        ("sha512", "sha512", ""),
        ("of_alice", "alice", "is not an authority"),
        ("of_signer", "signer", "is not an authority"),
        ("of_leaf", "sha512", "is not an authority"),
        ("of_leaf", "p384", "is not an authority"),
        ("of_mute", "p384", "is not an authority"),
        ("plain", "p384", ""),
        ("plain_forged", "p384", "was not signed by"),
        ("plain_limited", "limited", "name constraints"),
        ("of_plain", "plain", "is not an authority"),
    ] {
        let stores = (format!("{own}.pem"), format!("{trusted}.crt"));
        let verdicts = verdicts(&directory, (&stores.0, &stores.1), &[]);
        assert_verdicts(&verdicts, want, &format!("{own} by {trusted}"));
    }
    let newest = [("ssl.enabled.protocols", "TLSv1.3")];
    assert_verdicts(
        &verdicts(&directory, ("pss.pem", "pss.crt"), &newest),
        "",
        "a PSS key",
    );

    let own = Properties::from([(
        "ssl.keystore.location",
        directory.join("p384.pem").display().to_string(),
    )]);
    let port = serve_https(server(&own, ClientAuth::None).unwrap());
    let pinned = Properties::from([(
        "ssl.truststore.location",
        own["ssl.keystore.location"].clone(),
    )]);
    let client = HttpClient::new(
        &format!("https://localhost:{port}/"),
        &settings(&pinned).unwrap(),
    );
    assert_eq!(client.unwrap().get().unwrap(), b"keys");
}

#[test]
fn the_stores_of_keytool_are_read() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keytool");
    let (store, trust) = (
        ("ssl.keystore.password", "store-pass"),
        ("ssl.truststore.password", "store-pass"),
    );
    let key = ("ssl.key.password", "key-pass");
    for (own, trusted, more, want) in [
        ("ec.p12", "ec.p12", &[store, trust][..], ""),
        ("chain.jks", "trust.jks", &[store, key], ""),
        ("chain.jks", "trust.jceks", &[store, key, trust], ""),
        ("chain.p12", "trust.jks", &[store, key, trust], ""),
        (
            "chain.jks",
            "trust.jks",
            &[store],
            "ssl.key.password is wrong",
        ),
        (
            "chain.p12",
            "trust.jks",
            &[store],
            "ssl.key.password is wrong",
        ),
        (
            "chain.jks",
            "trust.jks",
            &[key],
            "ssl.keystore.password is wrong",
        ),
        (
            "chain.p12",
            "trust.jks",
            &[key],
            "ssl.keystore.password is wrong",
        ),
        (
            "chain.jks",
            "trust.jks",
            &[],
            "ssl.keystore.password is not set",
        ),
        // A key store that serves as a trust store trusts its own certificate, but not its issuer.
        ("chain.jks", "chain.p12", &[store, key, trust], ""),
        ("sibling.jks", "trust.jks", &[store], ""),
        (
            "sibling.jks",
            "chain.jks",
            &[store, trust],
            "is not trusted",
        ),
        (
            "sibling.jks",
            "chain.p12",
            &[store, trust],
            "is not trusted",
        ),
    ] {
        assert_verdicts(
            &verdicts(&directory, (own, trusted), more),
            want,
            &format!("{own} by {trusted}"),
        );
    }
}
