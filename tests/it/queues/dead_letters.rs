//! Dead-letter topics (KIP-1191).

use std::net::SocketAddr;

use serde_json::{Value, json};
use types::ErrorCode;
use wire::messages as m;
use wire::messages::share_acknowledge::{ACCEPT, REJECT, RELEASE};

use crate::support::acls::{self, ALTER_CONFIGS, AUTHORIZER, READ, SUPER_USER, WRITE, grant};
use crate::support::admin::get;
use crate::support::cli::Fixture;
use crate::support::mirror::mirror_creation;
use crate::support::queues::{
    GROUP, ONE_COORDINATOR, TOPIC, Worker, await_offsets, create_group, produce, produce_to,
};
use crate::support::requests::msg;
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

const NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";
const OWNER: &str = "errors.deadletterqueue.owner";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
const REJECTED: &str = "Offset rejected by client.";

/// A node with the topic and the group.
struct Queue {
    cli: Fixture,
    addresses: [SocketAddr; 1],
}

impl Queue {
    fn new(name: &str, settings: &[&str]) -> Self {
        let queue = Self::start(Scratch::new(name), settings);
        queue.run(&format!("topic create {TOPIC} -p 1"));
        create_group(&queue.addresses, GROUP, 1);
        queue
    }

    fn start(scratch: Scratch, settings: &[&str]) -> Self {
        let node = Node::dev(scratch.path()).cores(2).admin();
        let broker = node.set(ONE_COORDINATOR).settings(settings).start();
        Self {
            addresses: [broker.address()],
            cli: Fixture { scratch, broker },
        }
    }

    fn restart(self, settings: &[&str]) -> Self {
        self.cli.broker.kill();
        Self::start(self.cli.scratch, settings)
    }

    fn run(&self, args: &str) {
        self.cli.run_ok(args);
    }

    fn choose(&self, topic: &str) {
        self.run(&format!(
            "config set --group {GROUP} {NAME}={topic} {COPY}=true"
        ));
    }

    /// Chooses a topic as `mirror access` does, which it need not be able to take dead letters.
    fn choose_unchecked(&self, topic: &str) {
        self.run(&format!(
            "config set --group {GROUP} {NAME}={topic} {COPY}=true {OWNER}="
        ));
    }

    fn create(&self, topic: &str) {
        self.run(&format!("topic create {topic} -p 1 --config {ENABLE}=true"));
    }

    fn reject(&self, count: usize) {
        let mut worker = Worker::new(&self.addresses, "a");
        let acks: Vec<_> = worker.take(count).iter().map(|it| (it.0, REJECT)).collect();
        assert_eq!(worker.acknowledge(&acks), ErrorCode::None);
    }

    fn await_sample(&self, path: &str, line: &str) {
        wait_for(line, || {
            let page = get(self.cli.broker.admin(), path).1;
            such_that(page, |it| it.lines().any(|it| it == line))
        });
    }

    fn await_outcome(&self, outcome: &str, count: usize) {
        let labels = format!(r#"group="{GROUP}",outcome="{outcome}""#);
        self.await_sample(
            "/metrics",
            &format!("riverrun_share_records_total{{{labels}}} {count}"),
        );
    }

    fn await_blocked(&self, count: usize) {
        let labels = format!(r#"group="{GROUP}",topic="{TOPIC}",partition="0""#);
        let line = format!("riverrun_share_blocked_dead_letters{{{labels}}} {count}");
        self.await_sample("/metrics", &line);
    }

    /// Returns the error code of an AlterConfigs request, which replaces the group's configs.
    fn replace(&self, configs: &[(&str, &str)]) -> i16 {
        let config = |&(name, value): &(&str, &str)| m::alter_configs::Config {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let resources = vec![m::alter_configs::Resource {
            resource_type: m::describe_configs::RESOURCE_GROUP,
            resource_name: GROUP.to_owned(),
            configs: configs.iter().map(config).collect(),
        }];
        let request = msg!(alter_configs::Request { resources });
        Caller::new(self.addresses[0], "test")
            .call(&request, 2)
            .responses[0]
            .error_code
    }
}

fn headers(offset: i64, count: u8, message: &str) -> Vec<Value> {
    let all = [
        ("topic", TOPIC),
        ("partition", "0"),
        ("offset", &offset.to_string()),
        ("group", GROUP),
        ("delivery.count", &count.to_string()),
        ("message", message),
    ];
    all.map(|(key, value)| json!({ "key": format!("__dlq.errors.{key}"), "value": value }))
        .into()
}

#[test]
fn each_cause_gives_a_dead_letter_which_can_be_sent_back() {
    let queue = Queue::new("dead-causes", &["group.share.delivery.count.limit=2"]);
    queue.create("dlq.jobs");
    queue.choose("dlq.jobs");
    queue.cli.produce(
        "jobs -k k -H own=1 -H __dlq.errors.topic=forged -z zstd",
        b"a\nb\nc\nd\n",
    );
    let mut worker = Worker::new(&queue.addresses, "a");
    worker.take(4);
    let acks = [(0, ACCEPT), (1, REJECT), (2, RELEASE), (3, RELEASE)];
    assert_eq!(worker.acknowledge(&acks), ErrorCode::None);
    assert_eq!(worker.take(1), [(2, 2)]);
    assert_eq!(worker.acknowledge(&[(2, RELEASE)]), ErrorCode::None);
    assert_eq!(worker.take(1), [(3, 2)]);
    drop(worker);
    await_offsets(&queue.addresses, (4, 0));
    let limit = "Offset delivery count exceeded the threshold.";
    let letters = queue.cli.records("dlq.jobs");
    let want = [
        ("b", 1, 1, REJECTED),
        ("c", 2, 2, limit),
        ("d", 3, 2, limit),
    ];
    assert_eq!(letters.len(), want.len());
    for (letter, (value, offset, count, message)) in letters.iter().zip(want) {
        let own = vec![json!({ "key": "own", "value": "1" })];
        let headers = json!([own, headers(offset, count, message)].concat());
        assert_eq!(
            [&letter["key"], &letter["value"], &letter["headers"]],
            [&json!("k"), &json!(value), &headers]
        );
    }
    queue.await_outcome("copied", 3);
    queue.await_outcome("given_up", 0);
    let name = "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_total";
    queue.await_sample("/metrics/kafka", &format!(r#"{name}{{group="{GROUP}"}} 3"#));

    queue
        .cli
        .produce("jobs -f json", &queue.cli.consumed("dlq.jobs -n 1 -f json"));
    queue.reject(1);
    await_offsets(&queue.addresses, (5, 0));
    let again = &queue.cli.records("dlq.jobs")[3];
    assert_eq!(
        again["headers"].as_array().unwrap()[1..],
        headers(4, 1, REJECTED)
    );
}

#[test]
fn a_record_waits_for_its_topic_through_a_crash_and_needs_no_worker() {
    let queue = Queue::new("dead-wait", &[]);
    queue.create("dlq.jobs");
    queue.run(&format!("config set --group {GROUP} {NAME}=dlq.jobs"));
    queue.run("topic delete dlq.jobs");
    produce(&queue.addresses, 1);
    queue.reject(1);
    let queue = queue.restart(&[]);
    queue.await_blocked(1);
    queue.cli.broker.await_log("topic dlq.jobs does not exist");
    await_offsets(&queue.addresses, (0, 1));
    queue.run("config set --brokers errors.deadletterqueue.auto.create.topics.enable=true");
    await_offsets(&queue.addresses, (1, 0));
    let letters = queue.cli.records("dlq.jobs");
    assert_eq!((letters.len(), &letters[0]["value"]), (1, &Value::Null));
    assert_eq!(letters[0]["headers"], json!(headers(0, 1, REJECTED)));
}

fn waits_because(name: &str, prepare: impl FnOnce(&Queue), reason: &str) {
    let queue = Queue::new(name, &[]);
    prepare(&queue);
    let output = (queue.cli).run(&format!("config set --group {GROUP} {NAME}=dlq.bad"));
    // A mirror takes dead letters once it is promoted.
    let is_refused = String::from_utf8_lossy(&output.stderr).contains(reason);
    assert_eq!(is_refused, reason != "is a mirror");
    queue.choose_unchecked("dlq.bad");
    produce(&queue.addresses, 1);
    queue.reject(1);
    queue.cli.broker.await_log(reason);
    queue.create("dlq.good");
    queue.choose("dlq.good");
    await_offsets(&queue.addresses, (1, 0));
    assert_eq!(queue.cli.consumed("dlq.good"), b"job\n");
    assert_eq!(queue.cli.consumed("dlq.bad"), b"");
}

#[test]
fn a_topic_that_is_not_enabled_gets_nothing() {
    let prepare = |it: &Queue| it.run("topic create dlq.bad");
    waits_because(
        "dead-disabled",
        prepare,
        "lacks errors.deadletterqueue.group.enable=true",
    );
}

#[test]
fn a_compacted_topic_gets_nothing() {
    let create =
        format!("topic create dlq.bad --config {ENABLE}=true --config cleanup.policy=compact");
    waits_because("dead-compacted", |it| it.run(&create), "is compacted");
}

#[test]
fn a_mirror_gets_nothing() {
    let prepare = |it: &Queue| {
        let created = Caller::new(it.addresses[0], "test")
            .call(&mirror_creation("dlq.bad", &[(ENABLE, "true")]), 5);
        assert_eq!(created.topics[0].error_code, 0);
    };
    waits_because("dead-mirror", prepare, "is a mirror");
}

#[test]
fn a_record_that_is_too_large_waits_while_others_pass() {
    let queue = Queue::new("dead-large", &[]);
    queue.create("dlq.jobs");
    queue.run("config set --topic dlq.jobs max.message.bytes=1000");
    queue.choose("dlq.jobs");
    produce_to(&queue.addresses, 0, &[b'x'; 2_000], 1);
    produce(&queue.addresses, 1);
    queue.reject(2);
    await_offsets(&queue.addresses, (0, 1));
    queue.await_blocked(1);
    queue.run("config set --topic dlq.jobs max.message.bytes=3000");
    await_offsets(&queue.addresses, (2, 0));
    assert_eq!(queue.cli.consumed("dlq.jobs -f %V,"), b"3,2000,");
}

#[test]
fn a_deleted_record_leaves_its_headers_and_a_cleared_name_gives_up() {
    let queue = Queue::new("dead-deleted", &[]);
    queue.choose_unchecked("dlq.jobs");
    produce(&queue.addresses, 2);
    queue.reject(2);
    queue.run("topic trim jobs --before 1 --execute");
    queue.create("dlq.jobs");
    await_offsets(&queue.addresses, (2, 0));
    assert_eq!(queue.cli.consumed("dlq.jobs -f %V,"), b"-1,3,");
    queue.await_outcome("deleted", 1);

    queue.choose_unchecked("dlq.missing");
    produce(&queue.addresses, 1);
    queue.reject(1);
    queue.await_blocked(1);
    assert_eq!(queue.replace(&[]), 0);
    await_offsets(&queue.addresses, (3, 0));
    queue.await_outcome("given_up", 1);
}

#[test]
fn a_record_that_is_trimmed_while_it_is_locked_gets_a_dead_letter() {
    let queue = Queue::new("dead-trimmed", &[]);
    queue.create("dlq.jobs");
    queue.choose("dlq.jobs");
    produce(&queue.addresses, 1);
    let mut holder = Worker::new(&queue.addresses, "a");
    assert_eq!(holder.take(1), [(0, 1)]);
    queue.run("topic trim jobs --before 1 --execute");
    produce(&queue.addresses, 1);
    let mut other = Worker::new(&queue.addresses, "b");
    assert_eq!(other.take(1), [(1, 1)]);
    assert_eq!(holder.acknowledge(&[(0, REJECT)]), ErrorCode::None);
    await_offsets(&queue.addresses, (1, 1));
    let letters = queue.cli.records("dlq.jobs");
    assert_eq!(letters[0]["headers"], json!(headers(0, 1, REJECTED)));
}

#[test]
fn a_topic_is_not_deleted_while_its_dead_letters_wait() {
    let queue = Queue::new("dead-source", &[]);
    queue.choose_unchecked("dlq.jobs");
    produce(&queue.addresses, 1);
    queue.reject(1);
    let queue = queue.restart(&[]);
    let error = queue.cli.run_failing("topic delete jobs");
    assert!(error.contains("has dead letters that wait"), "{error}");
    queue.run("topic create other");
    queue.run("topic delete other");
    queue.create("dlq.jobs");
    await_offsets(&queue.addresses, (1, 0));
    queue.run("topic delete jobs");
    assert_eq!(queue.cli.consumed("dlq.jobs"), b"job\n");
}

#[test]
fn a_group_that_reads_its_own_dead_letters_does_not_loop() {
    let queue = Queue::new("dead-loop", &["errors.deadletterqueue.topic.name.prefix=j"]);
    queue.run(&format!("config set --topic jobs {ENABLE}=true"));
    queue.run(&format!("config set --group {GROUP} {NAME}=jobs"));
    produce(&queue.addresses, 1);
    let mut worker = Worker::new(&queue.addresses, "a");
    for offset in 0..6 {
        assert_eq!(worker.take(1), [(offset, 1)]);
        assert_eq!(worker.acknowledge(&[(offset, REJECT)]), ErrorCode::None);
    }
    await_offsets(&queue.addresses, (6, 0));
    queue.await_outcome("given_up", 1);
    let hops = json!({ "key": "__dlq.errors.hops", "value": "5" });
    let want = json!([headers(4, 1, REJECTED), vec![hops]].concat());
    assert_eq!(queue.cli.records("jobs")[5]["headers"], want);
}

#[test]
fn a_wrong_name_is_refused() {
    let queue = Queue::new("dead-names", &[]);
    let set = |name: &str| {
        queue
            .cli
            .run_failing(&format!("config set --group {GROUP} {NAME}={name}"))
    };
    assert!(set("jobs").contains(r#"must begin with "dlq.""#));
    assert!(set("dlq.a/b").contains("can contain only"));
    queue.run("config set --brokers errors.deadletterqueue.topic.name.prefix=");
    assert!(set("__consumer_offsets").contains("must not begin with __"));
    assert!(set("anything").contains("does not exist; create it"));
    queue.create("anything");
    queue.choose("anything");
    let invalid = ErrorCode::InvalidConfig.code();
    assert_eq!(queue.replace(&[(NAME, "..")]), invalid);
    assert_eq!(queue.replace(&[(OWNER, "User:admin@::1")]), invalid);
}

#[test]
fn whoever_sets_the_topic_must_be_able_to_make_the_copy() {
    const ADMIN: &[&str] = &[AUTHORIZER, SUPER_USER];
    let topic = |name| (acls::TOPIC.0, acls::TOPIC.1, name);
    let group = (acls::GROUP.0, acls::GROUP.1, GROUP);
    let allow = |queue: &Queue, permission| {
        grant(&mut Caller::new(queue.addresses[0], "admin"), permission);
    };
    let queue = Queue::new("dead-rights", ADMIN);
    queue.run(&format!(
        "config set --group {GROUP} {NAME}=dlq.other {OWNER}="
    ));
    queue.create("dlq.jobs");
    produce(&queue.addresses, 1);
    queue.reject(1);
    for permission in [
        (group, ALTER_CONFIGS),
        (topic("dlq.jobs"), WRITE),
        (topic("dlq.jobs"), READ),
    ] {
        allow(&queue, permission);
    }

    let queue = queue.restart(&[AUTHORIZER]);
    for change in [format!("{NAME}=dlq.third"), format!("{COPY}=true")] {
        let error = queue
            .cli
            .run_failing(&format!("config set --group {GROUP} {change}"));
        assert!(error.contains("needs Write"), "{error}");
    }
    assert_eq!(queue.replace(&[(NAME, "dlq.third")]), acls::TOPIC.1.code());
    let unowned = queue.replace(&[(NAME, "dlq.jobs"), (OWNER, "")]);
    assert_eq!(unowned, ErrorCode::InvalidConfig.code());
    assert_eq!(queue.replace(&[(NAME, "dlq.jobs"), (COPY, "true")]), 0);
    queue.cli.broker.await_log("lacks Read on topic jobs");
    assert_eq!(queue.cli.consumed("dlq.jobs"), b"");

    let queue = queue.restart(ADMIN);
    await_offsets(&queue.addresses, (1, 0));
    assert_eq!(queue.cli.consumed("dlq.jobs"), b"job\n");
}
