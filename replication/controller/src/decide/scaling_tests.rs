//! Tests that a decision visits only the topics that it changes, or each topic once.

use types::{NodeId, TimestampMs, TopicId};

use crate::image::shared_map::VISITS;
use crate::image::{Configs, MIN_INSYNC_REPLICAS, Run, Topic};
use crate::request::{
    BrokerStep, ConfigAlteration, ConfigChanges, ConfigResource, Mode, NewPartitions, NewTopic,
    Registration, TopicReference,
};
use crate::{ConfigRefusal, ConfigSchema, Controller, Image, Request, ResourceKind, Settings};

struct AnyConfig;

impl ConfigSchema for AnyConfig {
    fn check(&self, _: ResourceKind, _: &str, value: &str) -> Result<String, ConfigRefusal> {
        Ok(value.to_owned())
    }

    fn check_together(
        &self,
        _: &Image,
        _: ResourceKind,
        _: &Configs,
    ) -> Result<(), (&'static str, ConfigRefusal)> {
        Ok(())
    }

    fn list_default<'a>(&'a self, _: &'a Image, _: ResourceKind, _: &str) -> Option<&'a str> {
        None
    }

    fn survives_power_loss(&self, _: &Image, _: &Topic) -> bool {
        true
    }
}

/// Decides and applies a request, and returns the number of topics visited.
fn visits(controller: &mut Controller, request: &Request) -> usize {
    VISITS.set(0);
    let records = controller.decide(TimestampMs(0), request).unwrap().records;
    assert!(!records.is_empty(), "{request:?}");
    for record in &records {
        controller.apply(record).unwrap();
    }
    VISITS.get()
}

fn creation(numbers: std::ops::RangeInclusive<u128>) -> Request {
    let topic = |number: u128| NewTopic {
        id: TopicId(number.to_be_bytes()),
        name: format!("t{number}").parse().unwrap(),
        partition_count: 1,
        replication_factor: 3,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    Request::CreateTopics {
        topics: numbers.map(topic).collect(),
        mode: Mode::Commit,
    }
}

fn cluster(topics: u128) -> Controller {
    let mut controller = Controller::new(Settings::default(), Box::new(AnyConfig), Image::empty());
    for node in 1..=3 {
        let registration = Registration::new(NodeId(node), Run::default());
        visits(&mut controller, &Request::RegisterBroker(registration));
    }
    visits(&mut controller, &creation(1..=topics));
    controller
}

#[test]
fn changing_a_topic_costs_the_same_in_any_cluster_size() {
    let (topic, mode) = ("t1".parse::<types::TopicName>().unwrap(), Mode::Commit);
    let more = NewPartitions {
        topic: topic.clone(),
        partition_count: 2,
        assignments: None,
        only_mirror: false,
    };
    let configs = ConfigAlteration {
        resource: ConfigResource::Topic(topic.clone()),
        change: ConfigChanges::Replace(vec![(MIN_INSYNC_REPLICAS.to_owned(), "2".to_owned())]),
    };
    let (topics, resources) = (vec![more], vec![configs]);
    let (mut small, mut large) = (cluster(100), cluster(1_000));
    for request in [
        creation(5_000..=5_001),
        Request::CreatePartitions { topics, mode },
        Request::AlterConfigs { resources, mode },
        Request::DeleteTopics(vec![TopicReference::Name(topic)]),
    ] {
        let (few, many) = (visits(&mut small, &request), visits(&mut large, &request));
        assert_eq!(few, many, "{request:?}");
    }
}

#[test]
fn failover_cost_is_linear_in_the_topic_count() {
    let failover = |topics| {
        let (mut controller, node) = (cluster(topics), NodeId(2));
        let epoch = controller.image().broker(node).unwrap().epoch;
        let step = BrokerStep::Fence;
        visits(
            &mut controller,
            &Request::ChangeBroker { node, epoch, step },
        )
    };
    assert_eq!(failover(1_000), 10 * failover(100));
}
