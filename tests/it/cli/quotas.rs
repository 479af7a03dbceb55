//! Tests of the `quota` commands.

use serde_json::json;

use crate::support::cli::Fixture;

#[test]
fn quotas_are_set_listed_described_and_unset() {
    let fixture = Fixture::new("cli-quota");
    let output = fixture.run_ok("quota list");
    assert!(output.contains("riverrun quota set"), "{output}");
    let set = "quota set --client-id loader producer_byte_rate=262144 request_percentage=12.5";
    assert_eq!(
        fixture.run_ok(set),
        "client-id loader: producer_byte_rate = 262144 (256KiB)\n\
         client-id loader: request_percentage = 12.5\n"
    );
    fixture.run_ok("quota set --default-user --client-id loader consumer_byte_rate=1000");
    let loader = json!({
        "entity": {"client-id": "loader"},
        "quotas": {"producer_byte_rate": 262_144.0, "request_percentage": 12.5},
    });
    assert_eq!(
        fixture.json("quota describe --client-id loader -o json"),
        loader
    );
    let both = json!({
        "entity": {"client-id": "loader", "user": null},
        "quotas": {"consumer_byte_rate": 1000.0},
    });
    let listed = fixture.json("quota list -o json");
    let listed = listed.as_array().unwrap();
    assert!(listed.len() == 2 && listed.contains(&loader) && listed.contains(&both));
    let text = fixture.run_ok("quota list");
    assert!(text.contains("client-id loader, user (default)"), "{text}");

    let unset = fixture.json("quota unset --client-id loader request_percentage -o json");
    assert_eq!(unset["quotas"], json!({"request_percentage": null}));
    let described = fixture.run_ok("quota describe --client-id loader");
    assert_eq!(
        described,
        "client-id loader: producer_byte_rate = 262144 (256KiB)\n"
    );
    let nothing = fixture.run_ok("quota describe --default-client-id");
    assert_eq!(nothing, "client-id (default): no quotas\n");

    let error = fixture.run_failing("quota set --ip 127.0.0.1 producer_byte_rate=1");
    let want = "ip 127.0.0.1: INVALID_REQUEST: Invalid configuration key producer_byte_rate";
    assert!(error.contains(want), "{error}");
    for (args, want) in [
        (
            "quota unset --client-id loader producer_rate",
            "unknown quota producer_rate",
        ),
        (
            "quota unset --ip ::1 producer_byte_rate",
            "connection_creation_rate",
        ),
    ] {
        let output = fixture.run_failing(args);
        assert!(output.contains(want), "{output}");
    }
    fixture.run_ok("quota unset --ip ::1 connection_creation_rate");
    for wrong in [
        "quota set producer_byte_rate=1",
        "quota set --user a --default-user producer_byte_rate=1",
        "quota set --ip ::1 --user a producer_byte_rate=1",
        "quota set --client-id a producer_byte_rate=fast",
        "quota unset --client-id a",
    ] {
        assert_eq!(fixture.run(wrong).status.code(), Some(2), "{wrong}");
    }
}
