//! The console of a cluster obeys the same users and ACLs as its Kafka listeners.

use sasl::oauth::basic_authorization;
use wire::messages::create_acls;

use crate::support::acls::AUTHORIZER;
use crate::support::logins::{PASSWORD, Secured};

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
