//! Tests of what a pod meets: the variables of Services, variables that were not expanded, and a
//! name that does not resolve yet. `tests/kubernetes` tests the chart, and names that resolve late.

use std::process::Output;

use crate::support::admin::get;
use crate::support::nodes::Nodes;
use crate::support::{Node, Port, Scratch, riverrun};

/// The resolver rejects an empty label without asking a name server.
const UNKNOWN_NAME: &str = "riverrun-0..invalid";

const WAITING: &str = "waiting for this node's name to resolve";

fn config_check(variables: &[(String, String)]) -> Output {
    let scratch = Scratch::new(&format!("pod-variables-{:?}", std::thread::current().id()));
    let file = scratch.path().join("server.properties");
    std::fs::write(&file, "node.id=7\n").unwrap();
    let mut command = riverrun("config check");
    command.arg(file).env_clear();
    let output = command.envs(variables.iter().cloned()).output().unwrap();
    let file = scratch.path().to_str().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap().replace(file, "");
    Output {
        stdout: stdout.into_bytes(),
        ..output
    }
}

/// Returns the variables that Kubernetes sets for a Service with one named port.
fn variables_of(service: &str, host: &str, protocol: &str) -> [(String, String); 8] {
    let name = service.to_uppercase().replace('-', "_");
    let link = format!("{name}_PORT_9094_{}", protocol.to_uppercase());
    let url = format!("{protocol}://{host}:9094");
    let host = host.trim_matches(['[', ']']);
    [
        (format!("{name}_SERVICE_HOST"), host),
        (format!("{name}_SERVICE_PORT"), "9094"),
        (format!("{name}_SERVICE_PORT_TCP_SASL_SSL"), "9094"),
        (format!("{name}_PORT"), &url),
        (link.clone(), &url),
        (format!("{link}_PROTO"), protocol),
        (format!("{link}_PORT"), "9094"),
        (format!("{link}_ADDR"), host),
    ]
    .map(|(name, value)| (name, value.to_owned()))
}

#[test]
fn no_service_changes_the_configuration_or_causes_a_warning() {
    let suffixes = [
        "",
        "-0",
        "-ui",
        "-ssl",
        "-sasl",
        "-tls",
        "-admin",
        "-admin-ssl",
        "-advertised",
        "-authorizer",
        "-config-providers",
        "-listener-name-outside-ssl",
        "-zookeeper",
        "-service",
        "--0-external",
    ];
    let without = config_check(&[]);
    assert!(without.status.success(), "{without:?}");
    for (host, protocol) in [
        ("10.0.0.1", "tcp"),
        ("[fd00::1]", "udp"),
        ("10.0.0.2", "sctp"),
    ] {
        let mut variables = Vec::new();
        for prefix in ["kafka", "kafka-cfg", "riverrun", "riverrun-fallback"] {
            for suffix in suffixes {
                variables.extend(variables_of(&format!("{prefix}{suffix}"), host, protocol));
            }
        }
        assert_eq!(config_check(&variables), without);
    }
}

#[test]
fn an_address_with_a_variable_that_was_not_expanded_is_refused() {
    for (name, value) in [
        (
            "KAFKA_ADVERTISED_LISTENERS",
            "PLAINTEXT://$(POD).kafka:9092",
        ),
        ("RIVERRUN_ADVERTISED", "$POD_IP:9092"),
        ("RIVERRUN_CLUSTER_LISTEN", "$(POD_IP):9093"),
        ("RIVERRUN_QUORUM_VOTERS", "7@kafka-0.$(NAMESPACE):9093"),
    ] {
        let output = config_check(&[(name.to_owned(), value.to_owned())]);
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{name}");
        assert!(error.contains("nothing has replaced"), "{name}: {error}");
    }
}

#[test]
fn a_voter_whose_name_does_not_resolve_waits_and_is_alive_but_not_ready() {
    let (mut nodes, admin) = (Nodes::reserve("own-name", 1), Port::reserve());
    let settings = [
        format!("quorum.voters=1@{UNKNOWN_NAME}:9093"),
        format!("admin.listen={}", admin.address()),
    ];
    nodes.spawn(1, &settings);
    let warning = nodes.await_log(1, WAITING);
    assert!(warning.contains("in cluster.listen"), "{warning}");
    assert_eq!(get(admin.address(), "/livez").0, 200);
    assert_eq!(get(admin.address(), "/readyz").0, 503);
    nodes.stop(1);
}

#[test]
fn a_node_in_a_cluster_waits_for_the_names_of_its_other_ports() {
    let mut nodes = Nodes::reserve("own-names", 1);
    for key in ["listen", "admin.listen"] {
        nodes.spawn(1, &[format!("{key}={UNKNOWN_NAME}:0")]);
        let warning = nodes.await_log(1, WAITING);
        assert!(warning.contains(&format!("in {key}")), "{warning}");
        nodes.stop(1);
    }
}

#[test]
fn a_standalone_node_whose_name_does_not_resolve_exits() {
    let scratch = Scratch::new("standalone-name");
    let mut command = Node::serve()
        .set(&format!("listen={UNKNOWN_NAME}:0"))
        .into_command();
    let output = command.current_dir(scratch.path()).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(error.contains("cannot resolve"), "{error}");
}
