//! What an operator does during an incident: finding the client at fault, and changing settings
//! without a restart.

use serde_json::Value;
use types::ErrorCode;
use wire::messages as m;
use wire::messages::describe_configs::{RESOURCE_BROKER, RESOURCE_BROKER_LOGGER};
use wire::messages::incremental_alter_configs::{
    Change, OPERATION_DELETE, OPERATION_SET, Resource,
};

use crate::support::admin::get;
use crate::support::cli::Fixture;
use crate::support::raw::{Raw, api_versions};
use crate::support::requests::{create_topic, produce_request};
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

/// Sets or deletes a config of broker 1, and returns the error code.
fn alter(caller: &mut Caller, resource_type: i8, name: &str, value: Option<&str>) -> i16 {
    let change = Change {
        name: name.to_owned(),
        config_operation: value.map_or(OPERATION_DELETE, |_| OPERATION_SET),
        value: value.map(str::to_owned),
    };
    let request = m::incremental_alter_configs::Request {
        resources: vec![Resource {
            resource_type,
            resource_name: "1".to_owned(),
            configs: vec![change],
        }],
        validate_only: false,
    };
    caller.call(&request, 1).responses[0].error_code
}

fn described(caller: &mut Caller, resource_type: i8, name: &str) -> Option<String> {
    let request = m::describe_configs::Request {
        resources: vec![m::describe_configs::Resource {
            resource_type,
            resource_name: "1".to_owned(),
            configuration_keys: Some(vec![name.to_owned()]),
        }],
        ..Default::default()
    };
    caller.call(&request, 4).results[0].configs[0].value.clone()
}

/// Returns a new connection if the node serves it.
fn served(node: &Node) -> Option<Raw> {
    let mut raw = Raw::connect(node.address());
    raw.send_frame(&api_versions(1));
    raw.frame().map(|_| raw)
}

#[test]
fn connection_limits_change_at_once_under_either_name_and_outlast_a_restart() {
    let scratch = Scratch::new("incident-limits");
    let node = Node::dev(scratch.path()).start();
    let mut operator = Caller::new(node.address(), "operator");
    let mut set = |name, value| alter(&mut operator, RESOURCE_BROKER, name, value);
    let mut open = served(&node).unwrap();
    for (name, value, other) in [
        ("max.connections.per.ip", "1", "connections.per.address.max"),
        ("connections.max", "1", "max.connections"),
        (
            "max.connections.per.ip.overrides",
            "127.0.0.1:0",
            "max.connections.per.ip.overrides",
        ),
    ] {
        assert_eq!(set(name, Some(value)), 0, "{name}");
        assert!(served(&node).is_none(), "{name}");
        open.send_frame(&api_versions(2));
        assert!(open.frame().is_some(), "an open connection stays");
        assert_eq!(set(other, None), 0, "{other}");
        assert!(served(&node).is_some(), "{other}");
    }
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(
        set("max.connections.per.ip.overrides", Some("host:1")),
        invalid
    );
    assert_eq!(set("max.connections.per.ip", Some("2")), 0);
    node.kill();

    let node = Node::dev(scratch.path()).start();
    let mut operator = Caller::new(node.address(), "operator");
    let limit = described(
        &mut operator,
        RESOURCE_BROKER,
        "connections.per.address.max",
    );
    assert_eq!(limit.as_deref(), Some("2"));
    let mut second = wait_for("room for a second connection", || served(&node));
    assert!(served(&node).is_none());
    assert_eq!(
        alter(
            &mut operator,
            RESOURCE_BROKER,
            "connections.idle.ms",
            Some("1")
        ),
        0
    );
    assert!(second.is_closed());
}

#[test]
fn a_logger_and_the_level_of_the_node_change_at_once() {
    let scratch = Scratch::new("incident-loggers");
    let node = Node::dev(scratch.path()).admin().start();
    let mut operator = Caller::new(node.address(), "operator");
    // Half a length prefix ends a connection with a line at the level DEBUG.
    let break_connection = || {
        let mut raw = Raw::connect(node.address());
        raw.send(&[0, 0]);
        raw.finish();
        assert!(raw.is_closed());
        format!("client={} ", raw.local_addr())
    };
    assert_eq!(
        alter(
            &mut operator,
            RESOURCE_BROKER_LOGGER,
            "storage",
            Some("TRACE")
        ),
        0
    );
    let unlogged = break_connection();
    // The node counts the connection after it has decided whether to log it.
    wait_for("the node to notice", || {
        let (_, page) = get(node.admin(), "/metrics");
        let is_count = |it: &&str| it.starts_with("riverrun_connections_broken_total");
        such_that(page, |it| {
            it.lines().filter(is_count).any(|it| it.ends_with(" 1"))
        })
    });
    assert_eq!(
        alter(
            &mut operator,
            RESOURCE_BROKER_LOGGER,
            "network",
            Some("DEBUG")
        ),
        0
    );
    node.await_log(&break_connection());
    assert_eq!(
        alter(&mut operator, RESOURCE_BROKER_LOGGER, "network", None),
        0
    );
    assert_eq!(
        alter(&mut operator, RESOURCE_BROKER_LOGGER, "root", Some("WARN")),
        0
    );
    let level = described(&mut operator, RESOURCE_BROKER_LOGGER, "network");
    assert_eq!(level.as_deref(), Some("WARN"));
    assert_eq!(
        alter(
            &mut operator,
            RESOURCE_BROKER,
            "logging.level",
            Some("debug")
        ),
        0
    );
    node.await_log(&break_connection());
    assert!(!node.log().text().contains(&unlogged));

    for (logger, level) in [("kafka.log", "INFO"), ("root", "LOUD")] {
        let code = alter(&mut operator, RESOURCE_BROKER_LOGGER, logger, Some(level));
        assert_eq!(code, ErrorCode::InvalidConfig.code(), "{logger}");
    }
}

#[test]
fn the_command_line_can_undo_a_limit_of_one_connection() {
    let fixture = Fixture::new("incident-one-connection");
    fixture.run_ok("config set --brokers max.connections.per.ip=1");
    // The node may not have noticed yet that the previous command has closed its connection.
    for command in ["clients", "config unset --brokers max.connections.per.ip"] {
        let run = || fixture.command(command).output().unwrap();
        wait_for(command, || such_that(run(), |it| it.status.success()));
    }
    let _first = served(&fixture.broker).unwrap();
    assert!(served(&fixture.broker).is_some());
}

#[test]
fn the_clients_are_listed_with_the_busiest_first() {
    let fixture = Fixture::new("incident-clients");
    let address = fixture.broker.address();
    let mut quiet = Caller::new(address, "quiet");
    create_topic(&mut quiet, "t", 1);
    fixture.run_ok("config set --topic t max.message.bytes=1000");
    fixture.run_ok("quota set --client-id greedy producer_byte_rate=1");
    let mut greedy = Caller::new(address, "greedy");
    greedy.call(&produce_request("t", &[0; 500]), 9);
    let row = |listing: &Value, name: &str| {
        let mut rows = listing["clients"].as_array().unwrap().iter();
        rows.find(|it| it["client_id"] == name).unwrap().clone()
    };

    let mut connects = 0;
    let mut sent = 0;
    let listing = wait_for("a listing with rates", || {
        let mut command = fixture.command("clients -o json").spawn().unwrap();
        while command.try_wait().unwrap().is_none() {
            let mut looping = Caller::new(address, "loop\u{1b}");
            // The length prefix is not counted.
            sent += looping.send(&produce_request("t", &[0; 2000]), 9) - 4;
            looping.receive::<m::produce::Request>(9);
            connects += 1;
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let listing: Value =
            serde_json::from_slice(&command.wait_with_output().unwrap().stdout).unwrap();
        such_that(listing, |it| it["clients"][0]["client_id"] == "loop?")
    });
    let looping = row(&listing, "loop?");
    for rate in [
        "connects",
        "requests",
        "received_bytes",
        "sent_bytes",
        "errors",
    ] {
        assert!(
            looping[format!("{rate}_per_second")].as_f64() > Some(0.0),
            "{looping}"
        );
    }

    let listing = wait_for("the rate ends with the connections", || {
        let listing = fixture.json("clients -o json");
        such_that(listing, |it| row(it, "loop?")["connects_per_second"] == 0.0)
    });
    let looping = row(&listing, "loop?");
    for (key, want) in [
        ("connects", connects),
        ("errors", connects),
        ("received_bytes", sent),
        ("connections", 0),
    ] {
        assert_eq!(looping[key], want, "{key} of {looping}");
    }
    assert_eq!(looping["last_error"], "MESSAGE_TOO_LARGE");
    assert_eq!(
        (&looping["user"], &looping["address"]),
        (&"ANONYMOUS".into(), &"127.0.0.1".into())
    );
    assert_eq!(row(&listing, "greedy")["throttled"], true);
    assert_eq!(row(&listing, "quiet")["throttled"], false);
    assert_eq!(row(&listing, "quiet")["connections"], 1);
    let by_address = fixture.json("clients --by address -o json");
    assert_eq!(by_address["clients"].as_array().unwrap().len(), 1);
    assert_eq!(by_address["clients"][0]["errors"], connects);
}

#[test]
fn a_client_whose_request_waits_in_its_socket_is_throttled() {
    let fixture = Fixture::new("incident-held");
    let address = fixture.broker.address();
    let mut greedy = Caller::new(address, "greedy");
    create_topic(&mut greedy, "t", 1);
    fixture.run_ok("quota set --user ANONYMOUS producer_byte_rate=1");
    greedy.call(&produce_request("t", &[0; 5000]), 9);
    wait_for("the waiting client to be listed as throttled", || {
        let mut held = Caller::new(address, "held");
        held.send(&produce_request("t", b"x"), 9);
        let listing = fixture.json("clients -o json");
        assert!(!held.has_response() || held.try_receive::<m::produce::Request>(9).is_none());
        such_that(listing, |it| {
            let mut rows = it["clients"].as_array().unwrap().iter();
            rows.any(|it| it["client_id"] == "held" && it["throttled"] == true)
        })
    });
}
