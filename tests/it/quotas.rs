//! A client that exceeds its quota gets an immediate response with a throttle time, and its
//! connection is muted for that time. Its other connections get nothing meanwhile.
//!
//! The tests only wait for responses, and only check lower bounds on time: a response may be late,
//! but must not arrive while the connection is muted.

use std::time::{Duration, Instant};

use types::ErrorCode;
use wire::messages::{
    alter_client_quotas, api_versions, create_partitions, delete_topics, describe_client_quotas,
    produce,
};
use wire::primitive::Float64;

use crate::support::admin::{get, sample};
use crate::support::requests::{create_topic, creation, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

const TOPIC: &str = "limited";

/// The size of a batch's value. A request is charged slightly more.
const BATCH_SIZE: usize = 700 * 1024;

/// The requests that these tests send.
trait QuotaClient {
    fn produce(&mut self) -> (usize, Duration);
    fn fetch(&mut self) -> (usize, Duration);
    fn ping(&mut self);
    fn set(&mut self, client_id: Option<&str>, quota: &str, value: Option<f64>);
}

impl QuotaClient for Caller {
    /// Produces a batch, and returns the bytes sent and the throttle time.
    fn produce(&mut self) -> (usize, Duration) {
        let sent = self.send(&produce_request(TOPIC, &vec![7; BATCH_SIZE]), 9);
        let response = self.receive::<produce::Request>(9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        (sent, wait(response.throttle_time_ms))
    }

    /// Fetches a batch, and returns the bytes received and the throttle time.
    fn fetch(&mut self) -> (usize, Duration) {
        let request = fetch_request(TOPIC, 1 << 20);
        let response = self.call(&request, 11);
        let records = response.responses[0].partitions[0].records.as_ref();
        (records.unwrap().len(), wait(response.throttle_time_ms))
    }

    /// Sends ApiVersions, which is valid at any time.
    fn ping(&mut self) {
        self.call(&api_versions::Request::default(), 0);
    }

    /// Sets or removes a quota for a client ID, or the default quota if `client_id` is `None`.
    fn set(&mut self, client_id: Option<&str>, quota: &str, value: Option<f64>) {
        let is_address = quota == "connection_creation_rate";
        let request = alter_client_quotas::Request {
            entries: vec![alter_client_quotas::Entry {
                entity: vec![alter_client_quotas::EntityPart {
                    entity_type: if is_address { "ip" } else { "client-id" }.to_owned(),
                    entity_name: client_id.map(str::to_owned),
                }],
                ops: vec![alter_client_quotas::Change {
                    key: quota.to_owned(),
                    value: Float64(value.unwrap_or_default()),
                    remove: value.is_none(),
                }],
            }],
            validate_only: false,
        };
        let response = self.call(&request, 1);
        assert_eq!(response.entries[0].error_code, 0, "{response:?}");
    }
}

fn wait(throttle_time_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(throttle_time_ms).unwrap())
}

/// Starts a broker with the topic, and returns it with an admin connection.
fn start(scratch: &Scratch) -> (Node, Caller) {
    let broker = Node::dev(scratch.path()).admin().cores(2).start();
    let mut admin = Caller::new(broker.address(), "boss");
    create_topic(&mut admin, TOPIC, 1);
    (broker, admin)
}

/// Asserts that `wait` matches the debt in the emptier of the two buckets, minus the refill since
/// `begun`.
fn assert_throttle_time(wait: Duration, used: usize, rate: u32, begun: Instant) {
    let used = f64::from(u32::try_from(used).unwrap());
    let rate = f64::from(rate);
    let max = ((used / rate - 10.0) / 0.9).min(used / rate - 7.0);
    let min = max - begun.elapsed().as_secs_f64();
    let reported = wait.as_secs_f64();
    assert!(
        reported <= max + 0.002 && reported >= min - 0.002,
        "{min} {reported} {max}"
    );
}

#[test]
fn a_producer_over_its_quota_is_throttled_and_muted() {
    const RATE: u32 = 256 * 1024;
    let scratch = Scratch::new("quota-produce");
    let (broker, mut admin) = start(&scratch);
    admin.set(Some("eager"), "producer_byte_rate", Some(RATE.into()));

    let mut eager = Caller::new(broker.address(), "eager");
    let begun = Instant::now();
    let mut used = 0;
    let (last, wait) = loop {
        let last = Instant::now();
        let (sent, wait) = eager.produce();
        used += sent;
        if wait > Duration::ZERO {
            break (last, wait);
        }
        assert!(used < 100 * BATCH_SIZE, "the client is never throttled");
    };
    let free = 10 * usize::try_from(RATE).unwrap();
    assert!(used > free, "ten seconds of the rate are free");
    assert_throttle_time(wait, used, RATE, begun);

    // The response was immediate. This client's next request is delayed, but other clients'
    // requests are not.
    let mut other = Caller::new(broker.address(), "other");
    other.ping();
    assert_eq!(other.produce().1, Duration::ZERO);
    eager.ping();
    assert!(last.elapsed() >= wait, "the connection was muted");

    // The quota applies to the client across all of its connections and shards.
    let mut throttled = 1;
    for _ in 0..4 {
        let (sent, wait) = Caller::new(broker.address(), "eager").produce();
        used += sent;
        assert_throttle_time(wait, used, RATE, begun);
        throttled += u8::from(wait > Duration::ZERO);
    }
    let (_, page) = get(broker.admin(), "/metrics");
    let count = "riverrun_quota_throttle_seconds_count{quota=\"producer_byte_rate\"}";
    assert!(sample(&page, count) >= f64::from(throttled));

    admin.set(Some("eager"), "producer_byte_rate", None);
    assert_eq!(
        Caller::new(broker.address(), "eager").produce().1,
        Duration::ZERO
    );
}

#[test]
fn a_consumer_over_its_quota_is_throttled_and_muted() {
    const RATE: u32 = 64 * 1024;
    let scratch = Scratch::new("quota-fetch");
    let (broker, mut admin) = start(&scratch);
    admin.produce();
    admin.set(Some("eager"), "consumer_byte_rate", Some(RATE.into()));
    let mut eager = Caller::new(broker.address(), "eager");
    let begun = Instant::now();
    let (found, wait) = eager.fetch();
    assert!(found > BATCH_SIZE, "a batch is whole");
    assert!(wait > Duration::ZERO);
    assert_throttle_time(wait, found, RATE, begun);
    eager.ping();
    assert!(begun.elapsed() >= wait, "the connection was muted");
    assert_eq!(
        Caller::new(broker.address(), "other").fetch().1,
        Duration::ZERO
    );
    admin.set(Some("eager"), "consumer_byte_rate", None);
    assert_eq!(
        Caller::new(broker.address(), "eager").fetch().1,
        Duration::ZERO
    );
}

#[test]
fn the_default_quota_applies_to_each_client_id_without_an_override() {
    let scratch = Scratch::new("quota-default");
    let (broker, mut admin) = start(&scratch);
    admin.set(None, "producer_byte_rate", Some(100_000.0));
    // Two batches leave a debt of over 4 s, which a busy machine may take between them.
    let is_throttled =
        |wait: Duration, begun: Instant| wait + begun.elapsed() > Duration::from_secs(4);
    let begun = Instant::now();
    let (_, first) = Caller::new(broker.address(), "first").produce();
    assert_eq!(first, Duration::ZERO, "700 KiB are below a megabyte");
    let (_, first) = Caller::new(broker.address(), "first").produce();
    assert!(is_throttled(first, begun), "{first:?}");
    let (_, second) = Caller::new(broker.address(), "second").produce();
    assert_eq!(second, Duration::ZERO, "each client has its own bucket");
    admin.set(Some("first"), "producer_byte_rate", Some(1e9));
    assert_eq!(
        Caller::new(broker.address(), "first").produce().1,
        Duration::ZERO
    );
    admin.set(Some("first"), "producer_byte_rate", None);
    // The high rate has refilled the bucket in the meantime.
    let begun = Instant::now();
    Caller::new(broker.address(), "first").produce();
    let (_, again) = Caller::new(broker.address(), "first").produce();
    assert!(is_throttled(again, begun), "{again:?}");
}

#[test]
fn request_percentage_limits_processing_time() {
    let scratch = Scratch::new("quota-time");
    let (broker, mut admin) = start(&scratch);
    // At a ten-millionth of a core, any request exceeds ten seconds of the quota.
    admin.set(Some("busy"), "request_percentage", Some(1e-5));
    let (_, wait) = Caller::new(broker.address(), "busy").produce();
    assert!(wait > Duration::ZERO);
    assert_eq!(
        Caller::new(broker.address(), "idle").produce().1,
        Duration::ZERO
    );
    let any = describe_client_quotas::Request::default();
    let reported = |name| {
        Caller::new(broker.address(), name)
            .call(&any, 1)
            .throttle_time_ms
    };
    assert!(reported("busy") > 0, "every API is throttled");
    assert_eq!(reported("idle"), 0);
    admin.set(Some("busy"), "request_percentage", None);
    assert_eq!(
        Caller::new(broker.address(), "busy").produce().1,
        Duration::ZERO
    );
}

#[test]
fn a_client_in_debt_gets_nothing_from_a_new_connection() {
    let scratch = Scratch::new("quota-debt");
    let (broker, mut admin) = start(&scratch);
    admin.set(Some("eager"), "producer_byte_rate", Some(100.0));
    admin.set(Some("eager"), "consumer_byte_rate", Some(100.0));
    let connect = || Caller::new(broker.address(), "eager");
    assert!(connect().produce().1 > Duration::from_hours(1));
    assert!(connect().fetch().0 > BATCH_SIZE);
    let mut held = connect();
    held.send(&produce_request(TOPIC, b"late"), 9);
    for _ in 0..4 {
        let (found, wait) = connect().fetch();
        assert!(
            found == 0 && wait > Duration::from_hours(1),
            "{found} {wait:?}"
        );
    }
    let append = |caller: &mut Caller| {
        let response = caller.call(&produce_request(TOPIC, b"other"), 9);
        response.responses[0].partition_responses[0].base_offset
    };
    assert_eq!(append(&mut admin), 1, "the request is still waiting");
    admin.set(Some("eager"), "producer_byte_rate", None);
    let response = held.receive::<produce::Request>(9);
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 2);
}

#[test]
fn a_waiting_request_is_dropped_with_its_connection_unless_it_has_no_response() {
    let scratch = Scratch::new("quota-abandoned");
    let (broker, mut admin) = start(&scratch);
    admin.set(Some("eager"), "producer_byte_rate", Some(100.0));
    let connect = || Caller::new(broker.address(), "eager");
    let mut muted = connect();
    assert!(muted.produce().1 > Duration::from_hours(1));
    let mut unacknowledged = produce_request(TOPIC, b"kept");
    unacknowledged.acks = 0;
    connect().send(&unacknowledged, 9);
    connect().send(&produce_request(TOPIC, b"repeated elsewhere"), 9);
    muted.send(&produce_request(TOPIC, b"repeated elsewhere"), 9);
    drop(muted);
    wait_for("both requests to be dropped", || {
        such_that(broker.log().text(), |it| {
            it.matches("has given up").count() == 2
        })
    });
    admin.set(Some("eager"), "producer_byte_rate", None);
    let end = wait_for("the request without a response", || {
        let response = admin.call(&fetch_request(TOPIC, 1), 11);
        such_that(response.responses[0].partitions[0].high_watermark, |&it| {
            it > 1
        })
    });
    assert_eq!(end, 2);
}

#[test]
fn controller_mutation_rate_limits_the_partitions_that_are_created_and_deleted() {
    let scratch = Scratch::new("quota-mutations");
    let (broker, mut admin) = start(&scratch);
    admin.set(Some("eager"), "controller_mutation_rate", Some(0.01));
    let connect = || Caller::new(broker.address(), "eager");
    let create = |name: &str, replication_factor, validate_only, version| {
        let mut request = creation(name);
        request.topics[0].num_partitions = 3;
        request.topics[0].replication_factor = replication_factor;
        request.validate_only = validate_only;
        request.timeout_ms = 10_000;
        let response = connect().call(&request, version);
        let code = ErrorCode::from_wire(response.topics[0].error_code).unwrap();
        (code, wait(response.throttle_time_ms))
    };
    // Neither a refusal nor a validation is charged, and the burst lets one topic through.
    assert_eq!(
        create("a", 9, false, 7).0,
        ErrorCode::InvalidReplicationFactor
    );
    assert_eq!(create("a", 1, true, 7), (ErrorCode::None, Duration::ZERO));
    let begun = Instant::now();
    assert_eq!(create("a", 1, false, 7), (ErrorCode::None, Duration::ZERO));
    let (code, wait) = create("b", 1, false, 7);
    assert_eq!(code, ErrorCode::ThrottlingQuotaExceeded);
    let debt = Duration::from_secs(300 - 11);
    assert!(wait <= debt && wait + begun.elapsed() >= debt, "{wait:?}");
    assert_eq!(create("b", 1, false, 5).0, ErrorCode::RequestTimedOut);
    let growth = create_partitions::Request {
        topics: vec![create_partitions::Topic {
            name: "a".to_owned(),
            count: 4,
            assignments: None,
        }],
        ..Default::default()
    };
    assert_eq!(
        connect().call(&growth, 3).results[0].error_code,
        code.code()
    );
    let deletion = delete_topics::Request {
        topic_names: vec!["a".to_owned()],
        ..Default::default()
    };
    assert_eq!(
        connect().call(&deletion, 5).responses[0].error_code,
        code.code()
    );
    assert_eq!(admin.call(&deletion, 5).responses[0].error_code, 0);
}

#[test]
fn connection_creation_rate_delays_or_closes_connections_above_the_burst() {
    let scratch = Scratch::new("quota-connections");
    let (broker, mut admin) = start(&scratch);
    admin.set(Some("127.0.0.1"), "connection_creation_rate", Some(1.0));
    let (begun, request) = (Instant::now(), api_versions::Request::default());
    let callers: Vec<_> = (0..30)
        .map(|_| Caller::new(broker.address(), "eager"))
        .collect();
    let served = callers
        .into_iter()
        .filter_map(|mut it| it.try_call(&request, 0));
    let served = u64::try_from(served.count()).unwrap();
    assert!(
        (11..=11 + begun.elapsed().as_secs()).contains(&served),
        "{served}"
    );
    admin.set(Some("127.0.0.1"), "connection_creation_rate", None);
    Caller::new(broker.address(), "eager").ping();
}

#[test]
fn quotas_survive_a_restart() {
    let scratch = Scratch::new("quota-restart");
    let (broker, mut admin) = start(&scratch);
    admin.set(None, "producer_byte_rate", Some(1e6));
    admin.set(Some("a"), "request_percentage", Some(12.5));
    admin.set(Some("b"), "consumer_byte_rate", Some(1e6));
    admin.set(Some("b"), "consumer_byte_rate", None);
    broker.kill();
    let broker = Node::dev(scratch.path()).start();
    let all = describe_client_quotas::Request::default();
    let response = Caller::new(broker.address(), "boss").call(&all, 1);
    let reported: Vec<_> = response
        .entries
        .unwrap()
        .into_iter()
        .map(|mut entry| {
            let (part, quota) = (entry.entity.remove(0), entry.values.remove(0));
            (part.entity_name, quota.key, quota.value)
        })
        .collect();
    let want = [
        (None, "producer_byte_rate".to_owned(), Float64(1e6)),
        (
            Some("a".to_owned()),
            "request_percentage".to_owned(),
            Float64(12.5),
        ),
    ];
    assert_eq!(reported, want);
}

#[test]
fn invalid_quota_requests_get_kafka_error_messages() {
    let scratch = Scratch::new("quota-refused");
    let (_broker, mut admin) = start(&scratch);
    let component = describe_client_quotas::Component {
        entity_type: "group".to_owned(),
        match_type: describe_client_quotas::MATCH_ANY,
        match_: None,
    };
    let request = describe_client_quotas::Request {
        components: vec![component],
        strict: false,
    };
    let response = admin.call(&request, 1);
    assert_eq!(
        (
            response.error_code,
            response.error_message.as_deref(),
            response.entries
        ),
        (35, Some("Unsupported entity type group"), None)
    );
    let part = |name: &str| alter_client_quotas::EntityPart {
        entity_type: "client-id".to_owned(),
        entity_name: Some(name.to_owned()),
    };
    let entry = |parts, value| alter_client_quotas::Entry {
        entity: parts,
        ops: vec![alter_client_quotas::Change {
            key: "producer_byte_rate".to_owned(),
            value: Float64(value),
            remove: false,
        }],
    };
    let request = alter_client_quotas::Request {
        entries: vec![
            entry(vec![part("a")], -1.0),
            // The later of two parts of the same type wins, and an entity appears once in the
            // response.
            entry(vec![part("x"), part("b")], 1.0),
            entry(vec![part("b")], 2.0),
        ],
        validate_only: false,
    };
    let response = admin.call(&request, 1);
    let reported: Vec<_> = response
        .entries
        .iter()
        .map(|entry| (entry.error_code, entry.error_message.as_deref().unwrap()))
        .collect();
    let want = [
        (42, "Quota producer_byte_rate must be greater than 0"),
        (
            42,
            "Ignoring duplicate entity ClientQuotaEntity(entries={client-id=b})",
        ),
    ];
    assert_eq!(reported, want);
}
