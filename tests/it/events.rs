//! Whatever deletes, rejects or rebalances leaves a line in the log, and rejections are counted.

use types::ErrorCode;
use wire::messages as m;

use crate::support::admin::get;
use crate::support::queues::{self, Worker};
use crate::support::requests::{
    await_coordinators, commit, create_topic, fetch_request, msg, produce_request,
};
use crate::support::transactions::{self, Producer, Protocol};
use crate::support::{Caller, Node, Scratch, riverrun, tiered};

/// The fields of a client with the ID `app`.
const CLIENT: &str = r#"client_id="app" user="ANONYMOUS" address=127.0.0.1"#;

fn start(scratch: &Scratch, settings: &[&str]) -> (Node, Caller) {
    let builder = Node::dev(scratch.path()).cores(2).admin();
    let node = builder.settings(settings).start();
    let caller = Caller::new(node.address(), "app");
    (node, caller)
}

fn run(node: &Node, args: &str) {
    let output = riverrun(args).args(["-b", &node.bootstrap()]).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

/// Waits for the next line with a message, and checks its fields.
#[track_caller]
fn expect(node: &Node, message: &str, fields: &[&str]) {
    let line = node.await_log(message);
    assert!(fields.iter().all(|it| line.contains(it)), "{line}");
}

/// Returns the labels and values of the counter of rejections.
fn rejected(node: &Node) -> Vec<String> {
    let (_, page) = get(node.admin(), "/metrics");
    let samples = page.lines();
    let samples = samples.filter_map(|it| it.strip_prefix("riverrun_rejected_requests_total"));
    samples.map(str::to_owned).collect()
}

fn produce(caller: &mut Caller, topic: &str, value: &[u8]) -> ErrorCode {
    let response = caller.call(&produce_request(topic, value), 9);
    ErrorCode::from_wire(response.responses[0].partition_responses[0].error_code).unwrap()
}

#[test]
fn rejections_are_logged_and_counted_until_their_topic_is_deleted() {
    let scratch = Scratch::new("events-rejections");
    let (node, mut caller) = start(&scratch, &[]);
    run(&node, "topic create t --config cleanup.policy=compact");
    await_coordinators(&mut caller);
    commit(&mut caller, "g", "t", 0, 0);
    caller.call(&fetch_request("t", 100), 12);
    assert_eq!(rejected(&node), [""; 0]);

    assert_eq!(produce(&mut caller, "t", b"v"), ErrorCode::InvalidRecord);
    let fields = [
        r#"topic="t" partition=0 error="INVALID_RECORD""#,
        "must have a key",
        CLIENT,
    ];
    expect(&node, "rejected a batch", &fields);
    let mut unacknowledged = produce_request("t", b"v");
    unacknowledged.acks = 0;
    let mut other = Caller::new(node.address(), "quiet");
    other.send(&unacknowledged, 9);
    expect(
        &node,
        "rejected a batch",
        &[fields[0], r#"client_id="quiet""#],
    );

    let mut fetch = fetch_request("t", 100);
    fetch.topics[0].partitions[0].fetch_offset = 77;
    caller.call(&fetch, 12);
    expect(
        &node,
        "refused a fetch",
        &[r#"topic="t""#, "offset 77", CLIENT],
    );

    let stranger = msg!(offset_commit::Request {
        group_id: "g".to_owned(),
        member_id: "gone".to_owned(),
        generation_id_or_member_epoch: 3,
        topics: vec![msg!(offset_commit::Topic {
            name: "t".to_owned(),
            partitions: vec![m::offset_commit::Partition::default(); 3],
        })],
    });
    caller.call(&stranger, 7);
    let fields = [r#"group="g" topic="t" partition=0 partitions=3"#, CLIENT];
    expect(&node, "refused an offset commit", &fields);

    produce(&mut caller, "missing", b"v");
    let unknown = r#"{topic="",api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"} 1"#;
    let expected = [
        unknown,
        r#"{topic="t",api="Fetch",error="OFFSET_OUT_OF_RANGE"} 1"#,
        r#"{topic="t",api="OffsetCommit",error="UNKNOWN_MEMBER_ID"} 3"#,
        r#"{topic="t",api="Produce",error="INVALID_RECORD"} 2"#,
    ];
    assert_eq!(rejected(&node), expected);
    run(&node, "topic delete t");
    assert_eq!(rejected(&node), [unknown]);
}

#[test]
fn a_flood_of_rejections_is_counted_and_hides_no_other_client() {
    let scratch = Scratch::new("events-flood");
    let node = Node::dev(scratch.path()).cores(1).admin().start();
    let mut caller = Caller::new(node.address(), "app");
    for number in 0..500 {
        let name = format!("{number}\nforged{}", "x".repeat(5_000));
        produce(&mut caller, &name, b"v");
    }
    produce(&mut Caller::new(node.address(), "quiet"), "missing", b"v");
    let expected = r#"{topic="",api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"} 501"#;
    assert_eq!(rejected(&node), [expected]);
    let (_, log) = node.terminate();
    let of_app = || log.lines().filter(|it| it.ends_with(CLIENT));
    let logged = of_app()
        .filter(|it| it.contains("INFO rejected a batch"))
        .count();
    let count = |line: &str| {
        line.split_once("suppressed count=")?
            .1
            .split(' ')
            .next()?
            .parse()
            .ok()
    };
    let suppressed: usize = of_app()
        .filter_map(|it| -> Option<usize> { count(it) })
        .sum();
    // On a slow machine, the flood can last for more than one minute.
    assert!((30..=90).contains(&logged), "{log}");
    assert_eq!(logged + suppressed, 500);
    assert!(log.contains(r#"client_id="quiet""#));
    assert!(
        log.lines()
            .all(|it| it.len() < 1_000 && !it.starts_with("forged"))
    );
}

#[test]
fn retention_names_its_limit() {
    let scratch = Scratch::new("events-retention");
    let (node, mut caller) = start(&scratch, &["log.retention.check.interval.ms=100"]);
    run(&node, "topic create old --config retention.ms=2s");
    produce(&mut caller, "old", b"v");
    let fields = [
        r#"topic="old" partition=0 from=0 below=1"#,
        "retention.ms=2s: the newest had the timestamp 1700000000000",
    ];
    expect(&node, "deleted records", &fields);

    let configs = "--config retention.ms=-1 --config segment.bytes=1MiB --config retention.bytes=1";
    run(&node, &format!("topic create large {configs}"));
    for _ in 0..2 {
        produce(&mut caller, "large", &vec![0; 700_000]);
    }
    let fields = [
        r#"topic="large" partition=0 from=0 below=1"#,
        "retention.bytes=1\"",
    ];
    expect(&node, "deleted records", &fields);
}

#[test]
fn deletions_on_request_name_their_client() {
    let scratch = Scratch::new("events-deletions");
    let (node, mut caller) = start(&scratch, &[]);
    create_topic(&mut caller, "t", 1);
    await_coordinators(&mut caller);
    produce(&mut caller, "t", b"v");
    for group in ["a", "b", "c"] {
        commit(&mut caller, group, "t", 0, 0);
    }
    let topics = vec![m::delete_records::Topic {
        name: "t".to_owned(),
        partitions: vec![msg!(delete_records::Partition { offset: 1 })],
    }];
    let timeout_ms = 30_000;
    caller.call(&m::delete_records::Request { topics, timeout_ms }, 2);
    expect(
        &node,
        "deleted records",
        &[r#"topic="t" partition=0 below=1"#, CLIENT],
    );

    let groups_names = vec!["a".to_owned()];
    caller.call(&m::delete_groups::Request { groups_names }, 2);
    expect(&node, "deleted a group", &[r#"group="a""#, CLIENT]);

    let offsets = m::offset_delete::Request {
        group_id: "b".to_owned(),
        topics: vec![m::offset_delete::Topic {
            name: "t".to_owned(),
            partitions: vec![m::offset_delete::Partition::default()],
        }],
    };
    caller.call(&offsets, 0);
    expect(
        &node,
        "deleted committed offsets",
        &[r#"group="b" topic="t""#, CLIENT],
    );

    let topic_names = vec!["t".to_owned()];
    caller.call(
        &msg!(delete_topics::Request {
            topic_names,
            timeout_ms
        }),
        5,
    );
    expect(
        &node,
        "deleted committed offsets",
        &[r#"group="c""#, "topic was deleted"],
    );
    let (_, log) = node.terminate();
    let has_line = |parts: [&str; 2]| log.lines().any(|it| parts.iter().all(|p| it.contains(p)));
    assert!(has_line([r#"deleted a topic topic="t""#, CLIENT]), "{log}");
    assert!(
        has_line(["deleted a replica", "its topic was deleted"]),
        "{log}"
    );
}

#[test]
fn transactions_ids_and_producers_that_expire_are_logged() {
    let scratch = Scratch::new("events-transactions");
    let settings = [
        "transactional.id.expiration.ms=3000",
        "producer.id.expiration.ms=1",
        "log.retention.check.interval.ms=100",
        "log.retention.ms=-1",
    ];
    let (node, mut caller) = start(&scratch, &settings);
    create_topic(&mut caller, transactions::TOPIC, 1);
    let nodes = [node.address()];
    let refused = Producer::with_timeout(&nodes, "slow", Protocol::V2, i32::MAX);
    assert_eq!(refused.unwrap_err(), ErrorCode::InvalidTransactionTimeout);
    let fields = [
        r#"transactional_id="slow" api="InitProducerId""#,
        "address=127.0.0.1",
    ];
    expect(&node, "refused a transactional request", &fields);
    let mut slow = Producer::with_timeout(&nodes, "slow", Protocol::V2, 1_000).unwrap();
    slow.send(0, "v").unwrap();
    expect(
        &node,
        "aborted a transaction",
        &[r#""slow""#, "transaction.timeout.ms=1000"],
    );
    expect(
        &node,
        "deleted a transactional ID",
        &[r#""slow""#, "expired"],
    );
    Producer::start(&nodes, "next", Protocol::V2)
        .send(0, "v")
        .unwrap();
    expect(
        &node,
        "deleted the state of producers",
        &["count=1", "producer.id.expiration.ms"],
    );
}

#[test]
fn a_share_group_logs_its_rebalances_and_archived_records() {
    let scratch = Scratch::new("events-shares");
    let (node, mut caller) = start(&scratch, &["group.share.delivery.count.limit=2"]);
    let nodes = [node.address()];
    create_topic(&mut caller, queues::TOPIC, 1);
    queues::create_group(&nodes, queues::GROUP, 1);
    queues::produce(&nodes, 2);
    queues::join(&nodes, &[queues::TOPIC], 1);
    let fields = [
        r#"protocol="share""#,
        r#"member="a" reason="the member joined" client_id="test" user="ANONYMOUS" address=127.0.0.1"#,
    ];
    expect(&node, "a group is rebalancing", &fields);
    let (release, reject) = (m::share_acknowledge::RELEASE, m::share_acknowledge::REJECT);
    let mut worker = Worker::new(&nodes, "a");
    worker.take(2);
    worker.acknowledge(&[(0, release), (1, reject)]);
    expect(
        &node,
        "archived records",
        &[r#"offset=1 member="a""#, r#"client_id="worker""#],
    );
    worker.take(1);
    worker.acknowledge(&[(0, release)]);
    expect(
        &node,
        "archived records",
        &["count=1", "share.delivery.count.limit"],
    );
}

#[test]
fn tiered_deletions_are_logged() {
    let scratch = Scratch::new("events-tiered");
    let (node, _) = start(&scratch, &[tiered::TASK_INTERVAL]);
    tiered::create_topic(node.address(), tiered::TOPIC);
    tiered::write(node.address(), &[10, 20]);
    let topic = format!(r#"topic="{}" partition=0"#, tiered::TOPIC);
    expect(
        &node,
        "deleted the local copy",
        &[&topic, "from=0", "local.retention."],
    );
    run(
        &node,
        &format!("config set --topic {} retention.ms=1s", tiered::TOPIC),
    );
    expect(
        &node,
        "deleted records",
        &[&topic, "from=0 below=2", "retention.ms=1s"],
    );
    run(&node, &format!("topic delete {}", tiered::TOPIC));
    expect(
        &node,
        "their topic was deleted, or is no longer tiered",
        &["count="],
    );
}
