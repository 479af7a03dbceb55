//! The admin port and the console obey the same users and ACLs as the Kafka listeners.

use std::time::{Duration, Instant};

use sasl::oauth::basic_authorization;
use wire::messages::create_acls;

use super::fixture::{PASSWORD, Secured, log_in, scram};
use crate::authorization::AUTHORIZER;

/// Lets alice read the topic `open`.
fn allow_alice(security: &client::security::Security, bootstrap: &str) {
    let options = client::blocking::ClusterOptions {
        security: security.clone(),
        ..Default::default()
    };
    let bootstrap: Vec<&str> = bootstrap.split(',').collect();
    let mut cluster = client::blocking::Cluster::connect(&bootstrap, options).unwrap();
    let creation = create_acls::Creation {
        resource_type: 2,
        resource_name: "open".to_owned(),
        resource_pattern_type: 3,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    };
    let creations = vec![creation];
    let created = cluster.call(
        client::blocking::Peer::Any,
        &create_acls::Request { creations },
    );
    assert_eq!(created.unwrap().results[0].error_code, 0);
}

/// The class of Pulsar's CVE-2021-41571, in which an HTTP page bypassed the ACLs.
#[test]
fn the_console_of_a_cluster_shows_only_what_its_user_may_read() {
    let mut cluster = Secured::reserve("login-console", 3);
    cluster.encrypt();
    cluster.set(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ]);
    cluster.start_all();
    let login = cluster.login("admin", "SCRAM-SHA-512");
    for topic in ["open", "closed"] {
        cluster.run_ok(&format!("topic create {topic} --partitions 3 {login}"), b"");
    }
    for partition in 0..3 {
        let produce = format!("produce open --partition {partition} {login}");
        cluster.run_ok(&produce, format!("record-{partition}\n").as_bytes());
    }
    let properties = cluster.properties("admin", "SCRAM-SHA-256");
    let properties = client::properties::Properties::parse(&properties);
    let security = client::security::Security::from_properties(&properties).unwrap();
    allow_alice(&security, &cluster.bootstrap());

    let user = |name| basic_authorization(name, &format!("{PASSWORD}{name}"));
    let (admin, alice, bob) = (user("admin"), user("alice"), user("bob"));
    let wrong = basic_authorization("admin", "wrong");
    for (path, authorization, want) in [
        ("/", None, 401),
        ("/api/topics", None, 401),
        ("/api/topics", Some(&wrong), 401),
        ("/metrics", None, 401),
        ("/metrics", Some(&alice), 403),
        ("/metrics/kafka", Some(&alice), 403),
        ("/api/live", Some(&alice), 403),
        ("/api/records?topic=closed", Some(&alice), 403),
        ("/api/records?topic=open", Some(&bob), 403),
        ("/api/session", None, 401),
        ("/api/nodes", Some(&alice), 403),
        ("/api/acls", Some(&alice), 403),
        ("/api/users", Some(&alice), 403),
        ("/api/configs", Some(&alice), 403),
        ("/api/topic?name=closed", Some(&alice), 403),
        ("/api/topic?name=closed&partial=true", Some(&alice), 403),
        ("/api/topic?name=open", Some(&alice), 403),
        ("/api/topic?name=open&partial=true", Some(&alice), 200),
        ("/api/cluster", Some(&alice), 403),
        ("/api/cluster?partial=true", Some(&alice), 200),
        ("/", Some(&alice), 200),
        ("/metrics", Some(&admin), 200),
        ("/api/cluster", Some(&admin), 200),
        ("/api/groups", Some(&admin), 200),
        ("/healthz", None, 200),
    ] {
        let (status, response) = cluster.get(path, authorization);
        assert_eq!(status, want, "{path}: {response}");
        assert_eq!(response.contains("www-authenticate: Basic"), want == 401);
    }
    let (_, topics) = cluster.get("/api/topics", Some(&alice));
    assert!(
        topics.contains("\"open\"") && !topics.contains("closed"),
        "{topics}"
    );
    assert!(topics.contains("\"size_bytes\":0"), "{topics}");
    let (_, records) = cluster.get("/api/records?topic=open", Some(&alice));
    for partition in 0..3 {
        assert!(
            records.contains(&format!("record-{partition}")),
            "{records}"
        );
    }
    let top = cluster.run_ok(&format!("top --once --interval 100ms {login}"), b"");
    assert!(!top.contains("HTTP") && !top.contains("TLS"), "{top}");
}

/// Returns the JSON document of a node's console for a user.
fn document(cluster: &Secured, id: usize, path: &str, user: &str) -> serde_json::Value {
    let login = basic_authorization(user, &format!("{PASSWORD}{user}"));
    let (_, response) = cluster.get_from(id, "", path, Some(&login));
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str(body).unwrap()
}

#[test]
fn the_console_of_every_node_has_the_controllers_view_of_the_quorum() {
    let mut cluster = Secured::reserve("login-quorum", 3);
    cluster.start_all();
    for id in 1..=3 {
        let described = document(&cluster, id, "/api/cluster", "admin");
        let problems = described["health"]["problems"].as_array().unwrap();
        let has_controller = problems.iter().all(|it| it["kind"] != "no_controller");
        let members = described["quorum"]["members"].as_array().unwrap();
        let has_progress = members.iter().any(|it| it["behind"] == 0);
        assert!(has_controller && has_progress, "node {id}: {described}");
    }
}

#[test]
fn each_node_decides_whether_the_user_of_another_nodes_console_sees_its_metrics() {
    let mut cluster = Secured::reserve("login-charts", 3);
    cluster.encrypt();
    cluster.set(&[AUTHORIZER]);
    for (id, users) in [
        (1, "User:alice;User:bob"),
        (2, "User:alice"),
        (3, "User:bob"),
    ] {
        cluster.spawn_with(id, &[&format!("super.users=User:admin;{users}")]);
    }
    for id in 1..=3 {
        cluster.await_log(id, " ready");
    }
    let get = |path, user| document(&cluster, 1, path, user);
    let assert_charts = |user, refusing| {
        let nodes = get("/api/nodes", user);
        for id in 1..=3 {
            let (node, is_refused) = (&nodes[id - 1], Some(id) == refusing);
            let error = node["error"].as_str().unwrap_or_default();
            assert_eq!(node["cpu_seconds"].is_number(), !is_refused, "{nodes}");
            assert_eq!(
                error.contains("Describe on the cluster"),
                is_refused,
                "{nodes}"
            );
        }
    };
    assert_charts("admin", None);
    // The controller lists the nodes, so it must accept the user.
    if get("/api/cluster", "admin")["controller"] == 3 {
        assert_charts("bob", Some(2));
    } else {
        assert_charts("alice", Some(3));
    }
}

#[test]
fn metrics_can_be_public_while_the_console_needs_a_login() {
    let node = Secured::start("login-metrics", &["admin.metrics.public=true"]);
    assert_eq!(node.get("/metrics", None).0, 200);
    assert_eq!(node.get("/api/live", None).0, 401);
    let credentials = scram(sasl::scram::Hash::Sha256, "admin", "admin");
    assert!(log_in(&mut node.caller(), &credentials).is_ok());
    let admin = basic_authorization("admin", &format!("{PASSWORD}admin"));
    let (status, cluster) = node.get("/api/cluster", Some(&admin));
    assert_eq!(status, 200, "{cluster}");
    assert!(cluster.contains(&node.address(1).port().to_string()));
}

#[test]
fn a_client_certificate_logs_in_to_the_admin_port() {
    let mut node = Secured::reserve("login-certificate", 1);
    node.encrypt();
    let trusted = tls::Authority::new("Clients").unwrap();
    let truststore = node.write("clients.pem", &trusted.certificate_pem());
    node.set(&[
        "admin.ssl.client.auth=requested",
        &format!("admin.ssl.truststore.location={truststore}"),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:CN=operator",
    ]);
    node.start_all();
    assert_eq!(node.get("/metrics", None).0, 401);
    for (subject, status) in [("CN=operator", 200), ("CN=other", 403)] {
        let issued = trusted.issue(subject, &[]).unwrap();
        let keystore = node.write("client.pem", issued.keystore_pem().expose());
        let settings = format!("ssl.keystore.location={keystore}\n");
        assert_eq!(node.get_with(&settings, "/metrics", None).0, status);
    }
}

/// Starts a node whose admin port asks for certificates, and returns the client properties with
/// the certificate of `CN=operator,O=Example`.
fn with_certificates(name: &str, settings: &[&str]) -> (Secured, String) {
    let mut node = Secured::reserve(name, 1);
    node.encrypt();
    let trusted = tls::Authority::new("Clients").unwrap();
    let truststore = node.write("clients.pem", &trusted.certificate_pem());
    node.set(&[
        "admin.ssl.client.auth=requested",
        &format!("admin.ssl.truststore.location={truststore}"),
        &format!("ssl.truststore.location={truststore}"),
    ]);
    node.set(settings);
    node.start_all();
    let issued = trusted.issue("CN=operator,O=Example", &[]).unwrap();
    let keystore = node.write("client.pem", issued.keystore_pem().expose());
    (node, format!("ssl.keystore.location={keystore}\n"))
}

#[test]
fn the_admin_port_needs_a_certificate_and_a_password_if_the_listener_does() {
    let required = "listener.name.sasl_ssl.ssl.client.auth=required";
    let (node, certificate) = with_certificates("login-both", &[required]);
    for user in ["alice", "admin"] {
        let password = basic_authorization(user, &format!("{PASSWORD}{user}"));
        assert_eq!(node.get("/metrics", Some(&password)).0, 401);
        assert_eq!(
            node.get_with(&certificate, "/metrics", Some(&password)).0,
            200
        );
    }
    assert_eq!(node.get_with(&certificate, "/metrics", None).0, 401);
}

#[test]
fn the_admin_port_maps_a_certificate_by_the_rules_of_the_listeners() {
    let rules = "ssl.principal.mapping.rules=RULE:^.*CN=([^,]+).*$/$1/";
    let settings = [rules, AUTHORIZER, "super.users=User:operator"];
    let (node, certificate) = with_certificates("login-mapping", &settings);
    assert_eq!(node.get_with(&certificate, "/metrics", None).0, 200);
    let line = node.await_log(1, "authentication succeeded");
    assert!(
        line.contains("\"User:operator\"") && line.contains("certificate"),
        "{line}"
    );
}

#[test]
fn the_command_line_logs_in_to_a_local_admin_port_without_tls() {
    let node = Secured::start("login-top", &[]);
    let login = node.login("alice", "PLAIN");
    let top = node.run_ok(&format!("top --once --interval 100ms {login}"), b"");
    assert!(!top.contains("HTTP"), "{top}");
    node.await_log(1, "mechanism=\"Basic\"");
}

#[test]
fn the_admin_port_has_the_strictest_limit_of_the_node_and_its_listeners() {
    const KEY: &str = "connection.failed.authentication.max.per.minute";
    for (of_node, of_listener) in [(1, 0), (0, 1), (1, 1_000)] {
        let general = format!("{KEY}={of_node}");
        let own = format!("listener.name.sasl_plaintext.{KEY}={of_listener}");
        // Without SCRAM and the usual delay, only the limit takes time.
        let fast = [
            "sasl.enabled.mechanisms=PLAIN",
            "connection.failed.authentication.delay.ms=0",
        ];
        let node = Secured::start("login-strictest", &[&general, &own, fast[0], fast[1]]);
        let (wrong, started) = (basic_authorization("alice", "wrong"), Instant::now());
        for _ in 0..7 {
            assert_eq!(node.get("/metrics", Some(&wrong)).0, 401);
        }
        let right = basic_authorization("alice", &format!("{PASSWORD}alice"));
        assert_eq!(node.get("/metrics", Some(&right)).0, 200);
        assert!(started.elapsed() >= Duration::from_millis(600), "{own}");
    }
}

#[test]
fn a_dedicated_controller_accepts_the_passwords_of_its_enabled_scram_mechanisms() {
    for (mechanisms, status) in [("SCRAM-SHA-512", 200), ("PLAIN", 401)] {
        let mut node = Secured::reserve("login-controller", 1);
        node.set(&[AUTHORIZER, "super.users=User:admin"]);
        let mechanisms = format!("sasl.enabled.mechanisms={mechanisms}");
        let own = [
            "process.roles=controller",
            "listen=127.0.0.1:0",
            &mechanisms,
        ];
        node.spawn_with(1, &own);
        node.await_log(1, "created the user admin");
        let get = |user, password: &str| {
            let header = basic_authorization(user, &format!("{PASSWORD}{password}"));
            node.get("/metrics", Some(&header)).0
        };
        assert_eq!(get("admin", "admin"), status, "{mechanisms}");
        assert_eq!([get("admin", "wrong"), get("alice", "alice")], [401, 401]);
        assert_eq!(node.get("/metrics", None).0, 401);
    }
}
