//! TLS listeners: data, client certificates, reloading, secrets and the limits before a handshake.

use std::io;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;

use bytes::Bytes;
use tls::{Authority, Certificate, ClientStream, ClientTls, Issued, Settings};
use wire::messages::{describe_configs, incremental_alter_configs as alter, metadata};
use wire::{Call, Message as _};

use crate::support::admin::get;
use crate::support::bundle::read_bundle;
use crate::support::messages::count_lines;
use crate::support::raw::Raw;
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{
    Caller, DEADLINE, Node, Port, Scratch, raw, riverrun, such_that, wait_for, write_private,
};

/// The plaintext listener and the TLS listener of a node, and the authority of its certificate.
struct Listeners {
    broker: Node,
    port: Port,
    authority: Authority,
    scratch: Scratch,
}

impl Listeners {
    fn start(name: &str, settings: &[&str]) -> Self {
        let (scratch, port) = (Scratch::new(name), Port::reserve());
        let path = |name| scratch.path().join(name).display().to_string();
        let authority = Authority::new("Test CA").unwrap();
        let own = authority.issue("CN=first", &["127.0.0.1"]).unwrap();
        write_private(path("node.pem"), own.keystore_pem().expose());
        std::fs::write(path("ca.pem"), authority.certificate_pem()).unwrap();
        let common = [
            format!("listen=PLAINTEXT://127.0.0.1:0,SSL://{}", port.address()),
            format!("ssl.keystore.location={}", path("node.pem")),
            format!(
                "listener.name.ssl.ssl.truststore.location={}",
                path("ca.pem")
            ),
            "admin.listen=127.0.0.1:0".to_owned(),
        ];
        let node = Node::dev(&scratch.path().join("data"))
            .settings(&common)
            .settings(settings);
        Self {
            broker: node.start(),
            port,
            authority,
            scratch,
        }
    }

    fn connect(&self, own: Option<&Issued>) -> Client {
        let trusted = self.authority.certificate_pem();
        let settings = Settings::from_properties(|key| match key {
            "ssl.truststore.certificates" => Some(&trusted),
            "ssl.keystore.key" => Some(own?.key_pem.expose()),
            "ssl.keystore.certificate.chain" => Some(&own?.certificate_pem),
            _ => None,
        });
        let client = ClientTls::new(&settings.unwrap()).unwrap();
        Client(
            client
                .connect("127.0.0.1", socket(self.port.address()))
                .unwrap(),
        )
    }

    fn log(&self) -> String {
        self.broker.log().text()
    }

    fn await_log(&self, text: &str) {
        wait_for(&format!("{text:?} in the log"), || {
            such_that(self.log(), |it| it.contains(text))
        });
    }

    fn metric(&self, prefix: &str) -> f64 {
        let (_, page) = get(self.broker.admin(), "/metrics");
        let lines = page.lines().filter(|line| line.starts_with(prefix));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }
}

fn socket(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

struct Client(ClientStream<TcpStream>);

impl Client {
    /// Sends a request in a version without tagged fields.
    fn try_call<C: Call>(&mut self, request: &C, version: i16) -> io::Result<C::Response> {
        let body = request.encode(version).unwrap().into_bytes();
        let frame = raw::request(C::KEY.wire(), version, 7, &body);
        let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&length[..], &frame].concat())?;
        let mut head = [0; 8];
        self.0.read_exact(&mut head)?;
        let length = u32::from_be_bytes(*head.first_chunk().unwrap());
        let mut body = vec![0; usize::try_from(length).unwrap() - 4];
        self.0.read_exact(&mut body)?;
        Ok(C::Response::decode(&Bytes::from(body), version).unwrap())
    }

    fn call<C: Call>(&mut self, request: &C, version: i16) -> C::Response {
        self.try_call(request, version).unwrap()
    }

    fn is_served(&mut self) -> bool {
        self.try_call(&metadata::Request::default(), 4).is_ok()
    }

    fn server(&self) -> Certificate {
        Certificate::parse(&self.0.conn.peer_certificates().unwrap()[0]).unwrap()
    }

    fn set_keystore(&mut self, path: &str) -> alter::ResourceResult {
        let resource = alter::Resource {
            resource_type: describe_configs::RESOURCE_BROKER,
            resource_name: "1".to_owned(),
            configs: vec![alter::Change {
                name: "listener.name.ssl.ssl.keystore.location".to_owned(),
                config_operation: alter::OPERATION_SET,
                value: Some(path.to_owned()),
            }],
        };
        let request = alter::Request {
            resources: vec![resource],
            validate_only: false,
        };
        self.call(&request, 0).responses.remove(0)
    }
}

#[test]
fn records_cross_tls_connections_that_move_between_shards() {
    let node = Listeners::start("tls-data", &["cores=2"]);
    create_topic(&mut Caller::new(node.broker.address(), "plain"), "t", 1);
    let mut clients = [(); 4].map(|()| node.connect(None));
    let brokers = clients[0].call(&metadata::Request::default(), 4).brokers;
    assert_eq!(brokers[0].port, i32::from(node.port.address().port()));

    let large: Vec<u8> = (0..251).cycle().take(700_000).collect();
    let mut next = 0;
    let mut produce = |client: &mut Client, value: &[u8]| {
        let response = client.call(&produce_request("t", value), 7);
        let written = &response.responses[0].partition_responses[0];
        assert_eq!((written.error_code, written.base_offset), (0, next));
        next += 1;
    };
    produce(&mut clients[0], &large);
    wait_for("a connection to move", || {
        for client in &mut clients {
            (0..40).for_each(|_| produce(client, b"small"));
        }
        node.metric("riverrun_connections_moved_total{") >= 1.0
    });
    for client in &mut clients {
        let mut response = client.call(&fetch_request("t", 1), 11);
        let records = response.responses[0].partitions.remove(0).records.unwrap();
        assert!(records[..records.len() - 1].ends_with(&large));
    }
}

#[test]
fn a_rejected_client_gets_one_line_with_the_cause() {
    let rules = "ssl.principal.mapping.rules=RULE:^CN=(.*),OU=apps$/$1/L";
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [
        "ssl.client.auth=required",
        rules,
        authorizer,
        "super.users=User:alice",
    ];
    let node = Listeners::start("tls-clients", &settings);
    let issue = |subject| node.authority.issue(subject, &[]).unwrap();
    let path = node.scratch.path().join("node.pem").display().to_string();
    for (subject, code) in [("CN=Alice,OU=apps", 0), ("CN=Bob,OU=apps", 31)] {
        let result = node.connect(Some(&issue(subject))).set_keystore(&path);
        assert_eq!(result.error_code, code, "{subject}");
    }
    let foreign = Authority::new("Other")
        .unwrap()
        .issue("CN=x,OU=apps", &[])
        .unwrap();
    for (own, want) in [
        (None, "the client sent no certificate"),
        (Some(foreign), "is not in the trust store"),
        (
            Some(issue("CN=alice")),
            "no rule in ssl.principal.mapping.rules matches",
        ),
    ] {
        assert!(!node.connect(own.as_ref()).is_served());
        node.await_log(want);
        assert_eq!(node.log().matches(want).count(), 1);
    }
    let mut plain = socket(node.port.address());
    plain
        .write_all(&[&[0, 0, 0, 10], &raw::api_versions(1)[..]].concat())
        .unwrap();
    let mut response = Vec::new();
    plain.read_to_end(&mut response).unwrap();
    assert_eq!(response, [21, 3, 3, 0, 2, 2, 10]);
    node.await_log("the client does not use TLS");
}

#[test]
fn an_abandoned_handshake_is_counted_and_logged_without_a_warning() {
    let node = Listeners::start("tls-abandoned", &[]);
    socket(node.port.address()).write_all(&[22, 3, 1]).unwrap();
    let broken = "riverrun_connections_broken_total{reason=\"tls\"";
    wait_for("the connection to end", || node.metric(broken) > 0.0);
    node.await_log("INFO the client left during the TLS handshake");
    assert!(!node.log().contains("connection was closed"));
}

#[test]
fn only_valid_certificates_replace_the_current_ones() {
    let node = Listeners::start("tls-reload", &["ssl.key.password=hunter2"]);
    let path = node.scratch.path().join("node.pem").display().to_string();
    let mut old = node.connect(None);
    let second = node
        .authority
        .issue_for("CN=second", &["127.0.0.1"], 0..4_000_000_000)
        .unwrap();
    let stranger = node.authority.issue("CN=stranger", &[]).unwrap();

    let mismatched = [stranger.key_pem.expose(), &second.certificate_pem].concat();
    std::fs::write(&path, mismatched).unwrap();
    for _ in 0..2 {
        let message = old.set_keystore(&path).error_message.unwrap();
        assert!(message.contains("does not match"), "{message}");
    }
    // A request cannot make the node read another file.
    let other = format!("{path}.other");
    std::fs::write(&other, second.keystore_pem().expose()).unwrap();
    assert_eq!(old.set_keystore(&other).error_code, 42);
    assert_eq!(node.connect(None).server().subject, "CN=first");

    std::fs::rename(&other, &path).unwrap();
    node.await_log("reloaded the certificates");
    assert_eq!(node.connect(None).server().subject, "CN=second");
    assert_eq!(node.log().matches("does not match").count(), 1);
    let expiry = "riverrun_tls_certificate_expiry_timestamp_seconds{listener=\"SSL\",store=\"keys";
    assert!((node.metric(expiry) - 4e9).abs() < 0.5);

    let request = describe_configs::Request {
        resources: vec![describe_configs::Resource {
            resource_type: describe_configs::RESOURCE_BROKER,
            resource_name: "1".to_owned(),
            configuration_keys: None,
        }],
        include_synonyms: true,
        ..describe_configs::Request::default()
    };
    let configs = old.call(&request, 3).results.remove(0).configs;
    let password = configs
        .iter()
        .find(|it| it.name == "ssl.key.password")
        .unwrap();
    assert!(password.is_sensitive && password.value.is_none());
    assert_eq!(password.synonyms[0].value, None);
    assert!(!format!("{configs:?}{}", node.log()).contains("hunter2"));
}

#[test]
fn a_session_ends_when_its_authority_leaves_the_trust_store() {
    let node = Listeners::start("tls-withdrawn", &["ssl.client.auth=requested"]);
    let path = |name| node.scratch.path().join(name).display().to_string();
    let own = node.authority.issue("CN=alice", &[]).unwrap();
    let (mut alice, mut anonymous) = (node.connect(Some(&own)), node.connect(None));
    let other = Authority::new("Other").unwrap().certificate_pem();
    let mut trust = |authorities: &str| {
        std::fs::write(path("ca.pem"), authorities).unwrap();
        assert_eq!(anonymous.set_keystore(&path("node.pem")).error_code, 0);
    };
    assert!(alice.is_served());
    trust(&(node.authority.certificate_pem() + &other));
    // Sessions are reviewed once a second.
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    assert!(alice.is_served());
    trust(&other);
    wait_for("the session to end", || !alice.is_served());
    assert!(anonymous.is_served());
}

#[test]
fn a_session_ends_when_its_certificate_expires() {
    let node = Listeners::start("tls-expiry", &["ssl.client.auth=required"]);
    let mut alice = wait_for("a handshake before the expiry", || {
        let own = node.authority.issue_for("CN=alice", &[], 0..tls::now() + 2);
        let mut alice = node.connect(Some(&own.unwrap()));
        alice.is_served().then_some(alice)
    });
    wait_for("the session to end", || !alice.is_served());
}

#[test]
fn silent_connections_make_room_for_clients_and_do_not_delay_a_stop() {
    let node = Listeners::start("tls-silent", &["connections.max=4"]);
    let mut first = node.connect(None);
    assert!(first.is_served());
    let mut silent: Vec<_> = (0..12).map(|_| Raw::connect(node.port.address())).collect();
    assert!(node.connect(None).is_served() && first.is_served());
    assert!(silent[0].is_closed());
    node.await_log("newer connections needed its place");
    assert!(node.broker.terminate().0.success());
}

#[test]
fn an_unusable_store_stops_the_start() {
    let scratch = Scratch::new("tls-start");
    let path = scratch.path().join("server.jks");
    write_private(&path, "");
    std::fs::write(&path, b"\xfe\xed\xfe\xed").unwrap();
    let mut command = riverrun("dev --listen SSL://127.0.0.1:0 --data");
    command.arg(scratch.path().join("data"));
    command.args([
        "--set",
        &format!("ssl.keystore.location={}", path.display()),
    ]);
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(
        (output.status.code(), count_lines(&error)),
        (Some(1), 1),
        "{error}"
    );
    assert!(error.contains("server.jks") && error.contains("the JKS store is damaged"));
}

#[test]
fn a_secure_development_node_serves_only_its_user_across_restarts() {
    let scratch = Scratch::new("tls-dev");
    let properties = scratch.path().join("client.properties");
    let run = |broker: &Node, arguments: &[&str]| {
        let mut command = riverrun("");
        command
            .args(arguments)
            .args(["-b", &broker.bootstrap(), "--command-config"]);
        command.arg(&properties).output().unwrap()
    };
    let broker = Node::dev(scratch.path()).args(&["--secure"]).start();
    let created = run(&broker, &["topic", "create", "orders"]);
    assert!(created.status.success(), "{created:?}");
    let first = std::fs::read_to_string(&properties).unwrap();
    assert_eq!(properties.metadata().unwrap().mode() & 0o777, 0o600);
    broker.terminate();

    let broker = Node::dev(scratch.path()).args(&["--secure"]).start();
    assert_eq!(std::fs::read_to_string(&properties).unwrap(), first);
    let listed = run(&broker, &["topic", "list"]).stdout;
    assert!(String::from_utf8(listed).unwrap().contains("orders"));
    std::fs::write(&properties, first.replace("password=\"", "password=\"x")).unwrap();
    assert!(!run(&broker, &["topic", "list"]).status.success());
}

#[test]
fn no_output_has_a_secret_from_a_file_or_a_provider() {
    let scratch = Scratch::new("secrets");
    let path = |name: &str| scratch.path().join(name).display().to_string();
    std::fs::write(path("secret"), "zq7-provided\n").unwrap();
    let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let placeholder = format!("${{dir:{}:secret}}", scratch.path().display());
    let provider = [
        "config.providers=dir".to_owned(),
        format!("config.providers.dir.class={class}"),
    ];
    let password = format!("ssl.key.password={placeholder}");
    let node = Listeners::start("secrets-node", &[&provider[0], &provider[1], &password]);
    let mut printed = String::new();
    let mut run = |arguments: &str| {
        let output = riverrun(arguments).output().unwrap();
        printed.extend([output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap()));
        output.status.success()
    };
    let (file, bundle, broker) = (
        path("server.properties"),
        path("bundle"),
        node.broker.bootstrap(),
    );
    // A client's placeholder is only text, so it is not a number.
    std::fs::write(path("number"), "7777").unwrap();
    let number = placeholder.replace(":secret}", ":number}");
    assert!(!run(&format!(
        "config set --broker 1 log.retention.ms={number} -b {broker}"
    )));
    assert!(run(&format!(
        "config set --broker 1 log.retention.ms=7777 -b {broker}"
    )));
    let pem =
        "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIzq7A+b\nzq7==\n-----END PRIVATE KEY-----";
    for (content, is_valid) in [
        (
            format!(
                "listeners=PLAINTEXT://:1\n{password}\nssl.truststore.password=zq7\nzq7\n{pem}"
            ),
            true,
        ),
        (format!("listeners=SSL://127.0.0.1:0\n{pem}"), false),
        ("broker.rack=a\\\nssl.key.password=zq7".to_owned(), false),
        (format!("num.partitions={placeholder}"), false),
    ] {
        std::fs::write(&file, format!("{}\n{content}\n", provider.join("\n"))).unwrap();
        assert_eq!(
            run(&format!("config check {file} -o json")),
            is_valid,
            "{content}"
        );
        if !is_valid {
            assert!(!run(&format!(
                "serve --config {file} --set data.dir={}",
                path("data")
            )));
        }
        std::fs::remove_file(&bundle).unwrap_or_default();
        // The bundle includes the output of `doctor`.
        assert!(run(&format!(
            "debug bundle --config {file} --out {bundle} -b {broker}"
        )));
        let archive: String = read_bundle(bundle.as_ref()).into_values().collect();
        assert!(
            archive.contains("log.retention.ms") && !archive.contains("zq7"),
            "{content}"
        );
    }
    assert!(!(printed + &node.log()).contains("zq7"));
}
