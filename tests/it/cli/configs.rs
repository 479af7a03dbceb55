//! Tests of the `config` commands, for topics, groups and brokers.

use serde_json::json;

use crate::support::cli::Fixture;

#[test]
fn topic_configs_can_be_read_set_and_unset() {
    let fixture = Fixture::new("cli-config-topic");
    fixture.run_ok("topic create t");
    assert!(fixture.run_ok("config get --topic t").contains("--all"));
    let output = fixture.run_ok("config set --topic t retention.ms=60000 segment.ms=1000000");
    assert_eq!(
        output,
        "t: retention.ms = 60000 (1m)\nt: segment.ms = 1000000 (1000s)\n"
    );

    let text = fixture.run_ok("config get --topic t");
    let rows: Vec<Vec<&str>> = (text.lines())
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(rows[0], ["key", "value", "from", "default"]);
    assert_eq!(
        rows[1],
        [
            "retention.ms",
            "60000",
            "(1m)",
            "topic",
            "604800000",
            "(7d)"
        ]
    );
    assert_eq!(rows.len(), 3, "{text}");
    let one = fixture.json("config get --topic t retention.ms -o json");
    assert_eq!(
        one,
        json!({
            "resource": "t",
            "configs": { "retention.ms": {
                "value": "60000",
                "source": "topic",
                "default": "604800000",
                "own": true,
                "read_only": false,
                "secret": false,
            } },
        })
    );

    let output = fixture.json("config unset --topic t retention.ms segment.ms -o json");
    assert_eq!(output["configs"]["retention.ms"], json!(null));
    let all = fixture.json("config get --topic t --all -o json");
    assert_eq!(all["configs"]["retention.ms"]["source"], "default");
}

#[test]
fn group_configs_can_be_read_set_and_unset() {
    let fixture = Fixture::new("cli-config-group");
    let key = "consumer.session.timeout.ms";
    let output = fixture.run_ok(&format!("config set --group g {key}=50s"));
    assert_eq!(output, format!("group g: {key} = 50000 (50s)\n"));
    let get = |group| {
        let configs = fixture.json(&format!("config get --group {group} --all -o json"));
        let config = &configs["configs"][key];
        json!([config["value"], config["source"], config["own"]])
    };
    assert_eq!(get("g"), json!(["50000", "group", true]));
    assert_eq!(get("other"), json!(["45000", "default", false]));
    fixture.run_ok(&format!("config unset --group g {key}"));
    assert_eq!(get("g"), get("other"));
}

#[test]
fn durations_and_sizes_accept_units() {
    let fixture = Fixture::new("cli-config-units");
    fixture.run_ok("topic create t -c retention.ms=7d -c compression.type=ZSTD");
    let output = fixture.run_ok("config set --topic t segment.bytes=256MiB");
    assert_eq!(output, "t: segment.bytes = 268435456 (256MiB)\n");
    fixture.run_ok("topic alter t -c segment.ms=36h");
    let configs = fixture.json("config get --topic t -o json");
    for (name, value) in [
        ("retention.ms", "604800000"),
        ("compression.type", "zstd"),
        ("segment.bytes", "268435456"),
        ("segment.ms", "129600000"),
    ] {
        assert_eq!(configs["configs"][name]["value"], value, "{name}");
    }
}

#[test]
fn errors_name_the_unknown_resource_or_key() {
    let fixture = Fixture::new("cli-config-refused");
    fixture.run_ok("topic create t");
    for (args, want) in [
        ("config get --topic nope", "there is no topic nope"),
        (
            "config set --topic nope retention.ms=1",
            "there is no topic nope",
        ),
        ("config get --topic t nope", "t has no configuration nope"),
        ("config set --topic t nope=1", "nope"),
        ("config set --topic t retention.ms=soon", "retention.ms"),
        ("config unset --topic t nope", "t has no configuration nope"),
        ("topic alter t -u nope", "t has no configuration nope"),
        ("topic alter nope -u retention.ms", "there is no topic nope"),
        (
            "config unset --brokers nope",
            "broker 1 has no configuration nope",
        ),
        ("config get --broker 7", "no active broker 7"),
        (
            "config get --brokers nope",
            "nope is not set for all brokers",
        ),
    ] {
        let output = fixture.run_failing(args);
        assert!(output.contains(want), "{args}: {output}");
    }
    for args in [
        "config get",
        "config set --topic t",
        "config get --topic t --brokers",
    ] {
        assert_eq!(fixture.run(args).status.code(), Some(2), "{args}");
    }
}

#[test]
fn a_broker_reports_its_static_config() {
    let fixture = Fixture::new("cli-config-broker");
    let output = fixture.json("config get --broker 1 -o json");
    let listen = &output["configs"]["listen"];
    assert_eq!(listen["source"], "file");
    assert_eq!(listen["default"], "127.0.0.1:9092");
    assert_eq!(
        fixture.run_ok("config get --brokers"),
        "nothing is set for all brokers\n"
    );
}

#[test]
fn a_config_without_an_effect_is_accepted_with_a_warning() {
    let fixture = Fixture::new("configs-ineffective");
    for (command, want) in [
        (
            "topic create t --config max.message.bytes=2147483647",
            "maximum of 104857600",
        ),
        (
            "topic alter t --config flush.ms=1",
            "flush.ms has no effect",
        ),
        (
            "config set -t t preallocate=true",
            "preallocate has no effect",
        ),
        ("config get -t t", "flush.ms has no effect"),
        (
            "config set --brokers message.max.bytes=1GiB",
            "maximum of 104857600",
        ),
    ] {
        let output = fixture.run(command);
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.success() && message.contains(want),
            "{command}: {message}"
        );
    }
}
