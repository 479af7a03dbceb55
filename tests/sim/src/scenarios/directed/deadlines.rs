//! Promises about time, with the default settings. A test with real processes cannot check an upper
//! bound, because a busy machine exceeds it.

use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource};
use config::NodeConfig;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::sim::Crash;
use types::{ErrorCode, NodeId, TimestampMs};
use wire::Call;
use wire::messages::{create_topics, metadata};

use super::{Run, TOPIC, move_to, plain_produce};
use crate::checkers::Checked;
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver as _;
use crate::harness::settings::FIRST_DIRECTORY;
use crate::rng::Rng;

impl Run {
    /// Starts three voters.
    fn with_defaults(shards: u16) -> Checked<Self> {
        let rng = Rng::new(1);
        let mut cluster = Cluster::with_seed(1, 3, &rng);
        cluster.has_many_shards = false;
        cluster.use_latest_version();
        for (id, node) in cluster.nodes() {
            let mut settings = cluster.membership(id, &cluster.ids());
            settings.push(format!("data.dir={FIRST_DIRECTORY}"));
            node.configure(NodeConfig::parse("", &settings).unwrap());
            node.start(shards);
        }
        let cluster = Rc::new(cluster);
        let run = Self { cluster, rng };
        run.expect("not all nodes become voters", |run| {
            let mut controllers = run.cluster.nodes().map(|(_, it)| it.controller());
            controllers.all(|it| it.is_some_and(|it| it.status().voters.len() == 3))
        })?;
        run.heal()?;
        Ok(run)
    }

    /// Returns the response of node 1, and the time that it took.
    fn time_call<C: Call>(&self, request: &C) -> (C::Response, Duration) {
        let (mut link, began) = (self.dial(1), self.simulation().now());
        let send = link.send(&self.cluster.context, request);
        self.simulation().block_on(send).unwrap();
        let response = self.receive::<C>(&mut link);
        (response, self.simulation().now().since(began))
    }

    fn set_config(&self, resource: &ConfigResource, name: &str, value: &str) {
        let change = ConfigChange {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let response = self.call(1, &admin::alter_configs(resource, &[change]));
        assert_eq!(response.responses[0].error_code, 0);
    }
}

#[test]
fn a_paused_node_rejoins_the_isr_of_idle_partitions_within_seconds() -> Checked {
    let run = Run::with_defaults(2)?;
    run.create(TOPIC, &[2, 1, 3])?;
    run.create("followed", &[1, 2, 3])?;
    let host = run.cluster.host(NodeId(2));
    run.simulation().pause(host);
    run.expect("no failover", |it| it.leader(3) == Some(NodeId(1)))?;
    run.simulation().resume(host);
    assert!(!run.cluster.is_healthy());
    assert!(run.until(Duration::from_secs(5), |it| it.cluster.is_healthy())?);
    Ok(())
}

#[test]
fn without_a_controller_requests_end_at_their_timeout_and_metadata_waits_once() -> Checked {
    let run = Run::with_defaults(1)?;
    run.create(TOPIC, &[1])?;
    run.cluster.crash(NodeId(2), Crash::Process);
    run.cluster.crash(NodeId(3), Crash::Process);
    let timeout = Duration::from_millis(300);
    let assert_timed_out = |code: i16, took: Duration| {
        assert_eq!(code, ErrorCode::RequestTimedOut.code());
        assert!((timeout..2 * timeout).contains(&took), "{took:?}");
    };
    let (created, took) = run.time_call(&create_topics::Request {
        topics: vec![create_topics::Topic {
            name: "new".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            ..create_topics::Topic::default()
        }],
        timeout_ms: 300,
        validate_only: false,
    });
    assert_timed_out(created.topics[0].error_code, took);
    let (deleted, took) = run.time_call(&admin::delete_topics(&[TOPIC], timeout, i16::MAX));
    assert_timed_out(deleted.responses[0].error_code, took);

    let time_to_find = |names: &[&str]| {
        let topic = |&name: &&str| metadata::RequestTopic {
            name: Some(name.to_owned()),
            ..metadata::RequestTopic::default()
        };
        let (found, took) = run.time_call(&metadata::Request {
            topics: Some(names.iter().map(topic).collect()),
            allow_auto_topic_creation: true,
            ..metadata::Request::default()
        });
        let codes: Vec<i16> = found.topics.iter().map(|it| it.error_code).collect();
        let unavailable = ErrorCode::LeaderNotAvailable.code();
        assert_eq!(codes, vec![unavailable; names.len()]);
        took
    };
    let (one, five) = (
        time_to_find(&["a"]),
        time_to_find(&["b", "c", "d", "e", "f"]),
    );
    assert!(one < Duration::from_secs(6), "{one:?}");
    assert!(five < one + timeout, "{five:?} against {one:?}");
    Ok(())
}

#[test]
fn a_throttled_move_gets_the_rate_of_the_node_and_not_only_that_of_its_shard() -> Checked {
    let run = Run::with_defaults(4)?;
    run.create(TOPIC, &[1])?;
    let mut batch = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: TimestampMs::NONE,
        key: None,
        value: Some(&vec![1; 200_000]),
        headers: &[],
    };
    batch.push(&record).unwrap();
    let mut request = plain_produce();
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
    for _ in 0..40 {
        let (response, _) = run.time_call(&request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    // Only reads from the disk are throttled.
    run.restart_with(1, 4)?;
    let (topic, brokers) = (ConfigResource::Topic(TOPIC.into()), ConfigResource::Brokers);
    run.set_config(&topic, "leader.replication.throttled.replicas", "*");
    run.set_config(&brokers, "leader.replication.throttled.rate", "1000000");
    let mut cancellation = move_to(&[3]);
    run.call(1, &cancellation);
    cancellation.topics[0].partitions[0].replicas = None;
    run.call(1, &cancellation);
    run.expect("the move goes on", |it| it.replica(3).is_none())?;
    let began = run.simulation().now();
    run.call(1, &move_to(&[2]));
    run.expect("the move does not end", |it| it.replica(1).is_none())?;
    // The 8 MB can take less than 8 s, because the first read is not delayed.
    let took = run.simulation().now().since(began);
    assert!((6..10).contains(&took.as_secs()), "{took:?}");
    assert_eq!(run.replica(2).unwrap().log().positions().end.get(), 40);
    Ok(())
}
