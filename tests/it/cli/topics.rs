//! Tests of the `topic` commands.

use serde_json::Value;
use types::ErrorCode;

use crate::support::Caller;
use crate::support::cli::Fixture;
use crate::support::requests::metadata;

#[test]
fn topics_are_created_listed_described_altered_and_deleted() {
    let fixture = Fixture::new("cli-topic");
    let output = fixture.run_ok("topic list");
    assert!(output.contains("riverrun topic create"), "{output}");
    let created = fixture.json("topic create t -p 3 -c retention.ms=60000 -o json");
    assert_eq!(
        (&created["name"], &created["partitions"]),
        (&"t".into(), &3.into())
    );
    assert!(
        fixture
            .run_failing("topic create t")
            .contains("already exists")
    );
    let listed = fixture.json("topic list -o json");
    assert_eq!(listed[0]["name"], "t");
    assert_eq!(listed[0]["id"], created["id"]);

    fixture.produce("t -p 1", b"a\nb\n");
    let described = fixture.json("topic describe t -o json");
    let second = &described["partitions"][1];
    assert_eq!(
        (&second["first_offset"], &second["next_offset"]),
        (&0.into(), &2.into())
    );
    let retention = |described: &Value| described["configs"]["retention.ms"].clone();
    assert_eq!(
        retention(&described),
        serde_json::json!({"value": "60000", "own": true})
    );
    let text = fixture.run_ok("topic describe t");
    assert!(
        text.contains("3 partitions") && text.contains("retention.ms = 60000"),
        "{text}"
    );

    fixture.run_ok("topic alter t --unset retention.ms --config segment.ms=1000000 -p 5");
    let described = fixture.json("topic describe t -o json");
    assert_eq!(retention(&described)["own"], false);
    assert_eq!(described["configs"]["segment.ms"]["value"], "1000000");
    assert_eq!(described["partitions"].as_array().map(Vec::len), Some(5));
    assert!(
        fixture
            .run_failing("topic alter t -p 2")
            .contains("INVALID_PARTITIONS")
    );
    assert!(
        fixture
            .run_failing("topic alter t -c no.such=1")
            .contains("no.such")
    );
    assert_eq!(fixture.run("topic alter t").status.code(), Some(2));

    assert_eq!(fixture.run_ok("topic delete t"), "deleted t\n");
    for args in [
        "topic describe t",
        "topic delete t",
        "topic alter t -p 9",
        "consume t --exit",
    ] {
        let output = fixture.run_failing(args);
        assert!(output.contains("there is no topic t"), "{args}: {output}");
    }
}

#[test]
fn the_request_that_creates_a_deleted_topic_again_does_not_find_it() {
    let fixture = Fixture::new("cli-deleted-topic");
    let mut caller = Caller::new(fixture.broker.address(), "client");
    let mut look_up = || {
        let topic = caller.call(&metadata("t", true), 9).topics.remove(0);
        (topic.error_code, topic.partitions.len())
    };
    assert_eq!(look_up(), (0, 1), "a new topic is returned at once");
    fixture.run_ok("topic delete t");
    assert_eq!(look_up(), (ErrorCode::UnknownTopicOrPartition.code(), 0));
    assert_eq!(look_up(), (0, 1));
    fixture.run_ok("topic delete t");
    fixture.produce("t", b"a\n");
}
