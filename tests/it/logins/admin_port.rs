//! The admin port and the console obey the same users and ACLs as the Kafka listeners.

use std::time::{Duration, Instant};

use sasl::oauth::basic_authorization;

use crate::support::acls::AUTHORIZER;
use crate::support::logins::{PASSWORD, Secured, log_in, scram};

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
