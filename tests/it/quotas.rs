//! A client that exceeds its quota gets an immediate response with a throttle time, and its
//! connection is muted for that time.
//!
//! The tests only wait for responses, and only check lower bounds on time: a response may be late,
//! but must not arrive while the connection is muted.

use std::time::{Duration, Instant};

use wire::messages::{alter_client_quotas, api_versions, describe_client_quotas, produce};
use wire::primitive::Float64;

use crate::support::admin::{get, sample};
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch};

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
        let request = alter_client_quotas::Request {
            entries: vec![alter_client_quotas::Entry {
                entity: vec![alter_client_quotas::EntityPart {
                    entity_type: "client-id".to_owned(),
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

/// Asserts that `wait` matches the token bucket's debt: the bytes beyond ten seconds of the rate,
/// minus the refill since `begun`.
fn assert_throttle_time(wait: Duration, used: usize, rate: u32, begun: Instant) {
    let used = f64::from(u32::try_from(used).unwrap());
    let rate = f64::from(rate);
    let max = used / rate - 10.0;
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
