//! OAUTHBEARER, with an identity provider on a loopback port.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use types::Secret;
use wire::messages::sasl_authenticate;

use crate::support::logins::{Secured, handshake, is_served, log_in};
use crate::support::tokens::{Key, RULES, bearer};
use crate::support::wait_for;

/// The document that a provider serves, and the requests that it has received.
type Provider = Arc<Mutex<(Value, Vec<String>)>>;

/// Serves a JSON document at every path, and returns the URL.
fn serve(document: Value) -> (String, Provider) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let provider = Arc::new(Mutex::new((document, Vec::new())));
    let shared = Arc::clone(&provider);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut reader, mut request) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut request).unwrap() > 2 {}
            let length = request
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let mut body = reader.take(length.map_or(0, |it| it.parse().unwrap()));
            body.read_to_string(&mut request).unwrap();
            let (document, requests) = &mut *shared.lock().unwrap();
            requests.push(request);
            write!(
                &stream,
                "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{document}"
            )
            .unwrap();
        }
    });
    (url, provider)
}

#[test]
fn a_new_key_is_fetched_on_demand_but_not_for_every_unknown_one() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let (url, provider) = serve(old.set());
    let location = format!("sasl.oauthbearer.jwks.endpoint.url={url}");
    let node = Secured::start("tokens-url", &[&RULES[..], &[&location]].concat());
    let attempt = |token| log_in(&mut node.caller(), &bearer(token));

    let lifetime = attempt(old.token("kafka")).unwrap();
    assert!((3_500_000..=3_600_000).contains(&lifetime), "{lifetime}");
    let invalid = Err((58, r#"{"status":"invalid_token"}"#.to_owned()));
    assert_eq!(attempt(old.token("other")), invalid);
    assert_eq!(attempt(Key::new("old").token("kafka")), invalid);

    provider.lock().unwrap().0 = new.set();
    assert!(attempt(new.token("kafka")).is_ok());
    assert_eq!(attempt(old.token("kafka")), invalid);
    assert_eq!(provider.lock().unwrap().1.len(), 2);

    let header = |key: &Key| Secret::new(format!("Bearer {}", key.token("kafka")));
    assert_eq!(node.get("/metrics", Some(&header(&new))).0, 200);
    assert_eq!(node.get("/metrics", Some(&header(&old))).0, 401);
}

#[test]
fn a_session_ends_when_the_key_of_its_token_is_withdrawn() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let both = json!({"keys": [old.set()["keys"][0], new.set()["keys"][0]]});
    let (url, provider) = serve(both);
    let location = format!("sasl.oauthbearer.jwks.endpoint.url={url}");
    let refresh = "sasl.oauthbearer.jwks.endpoint.refresh.ms=20";
    let node = Secured::start(
        "tokens-withdrawn",
        &[&RULES[..], &[&location, refresh]].concat(),
    );
    let [mut withdrawn, mut kept] = [&old, &new].map(|key| {
        let mut caller = node.caller();
        log_in(&mut caller, &bearer(key.token("kafka"))).unwrap();
        caller
    });
    provider.lock().unwrap().0 = new.set();
    wait_for("the session to end", || !is_served(&mut withdrawn));
    assert!(is_served(&mut kept));
}

#[test]
fn a_node_is_ready_and_accepts_a_key_only_while_the_provider_publishes_it() {
    let (key, (url, provider)) = (Key::new("k"), serve(json!("not a key set")));
    let location = format!("sasl.oauthbearer.jwks.endpoint.url={url}");
    let refresh = "sasl.oauthbearer.jwks.endpoint.refresh.ms=20";
    let node = Secured::start(
        "tokens-ready",
        &[&RULES[..], &[&location, refresh]].concat(),
    );
    let (status, page) = node.get("/readyz", None);
    assert!(status == 503 && page.contains("OAuth"), "{page}");
    // An error code would make the client give up.
    let mut early = node.caller();
    assert_eq!(handshake(&mut early, "OAUTHBEARER").error_code, 0);
    let auth_bytes = format!("n,,\x01auth=Bearer {}\x01\x01", key.token("kafka")).into();
    assert_eq!(
        early.try_call(&sasl_authenticate::Request { auth_bytes }, 2),
        None
    );

    let header = Secret::new(format!("Bearer {}", key.token("kafka")));
    for (document, line, is_usable) in [
        (key.set(), "loaded the OAuth key set", true),
        (json!("not a key set"), "stays in use", true),
        (json!({"keys": []}), "has no usable key", false),
    ] {
        provider.lock().unwrap().0 = document;
        node.await_log(1, line);
        let login = log_in(&mut node.caller(), &bearer(key.token("kafka")));
        let pages = [
            node.get("/metrics", Some(&header)).0,
            node.get("/readyz", None).0,
        ];
        assert_eq!(login.is_ok(), is_usable, "{line}");
        assert_eq!(
            pages,
            if is_usable { [200, 200] } else { [401, 503] },
            "{line}"
        );
    }
}

#[test]
fn the_command_line_takes_a_token_from_a_file_or_an_endpoint() {
    let (key, mut node) = (Key::new("k"), Secured::reserve("tokens-file", 1));
    let keys = node.write("keys", &key.set().to_string());
    node.set(&RULES);
    node.set(&[&format!("sasl.oauthbearer.jwks.endpoint.url=file://{keys}")]);
    node.start_all();
    let file = format!("file:{}", node.write("token", &(key.token("kafka") + "\n")));
    let (endpoint, provider) = serve(json!({"access_token": key.token("kafka")}));
    for url in [file, endpoint] {
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url={url}\n\
             sasl.jaas.config=M required clientId=\"a\" clientSecret=\"b\" scope=\"c d\";"
        );
        let properties = node.write("client", &properties);
        node.run_ok(&format!("topic list --command-config {properties}"), b"");
    }
    let request = provider.lock().unwrap().1[0].clone();
    assert!(
        request.contains("authorization: Basic YTpi\r\n"),
        "{request}"
    );
    assert!(request.ends_with("grant_type=client_credentials&scope=c+d"));

    node.write("keys", "{");
    node.await_log(1, "cannot load the OAuth key set");
    let mut caller = node.caller();
    assert!(log_in(&mut caller, &bearer(key.token("kafka"))).is_ok());
    assert!(is_served(&mut caller));
}

#[test]
fn a_node_does_not_start_with_settings_that_would_accept_any_token() {
    let node = Secured::reserve("tokens-unverified", 1);
    let keys = "sasl.oauthbearer.jwks.endpoint.url=file:/keys";
    for (settings, want) in [
        (RULES, "jwks.endpoint.url"),
        ([RULES[0], RULES[1], keys], "expected.audience"),
        ([RULES[0], RULES[2], keys], "expected.issuer"),
        (
            [RULES[0], "sasl.server.callback.handler.class=a.B", keys],
            "Java classes",
        ),
    ] {
        let settings = [node.settings_of(1), settings.map(String::from).to_vec()].concat();
        let output = node.command("serve", 1, &settings).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains(want),
            "{stderr}"
        );
    }
}
