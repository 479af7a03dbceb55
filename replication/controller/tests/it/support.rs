//! A test harness around the controller, and a schema with a few configs.

use controller::image::{BrokerEpoch, Configs, Run, Topic};
use controller::request::{
    ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Mode, NewTopic, Registration,
};
use controller::{
    ConfigRefusal, ConfigSchema, Controller, DecideError, Image, Record, Reply, Request,
    ResourceKind, Settings,
};
use types::{NodeId, TimestampMs, TopicId, TopicName};

pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// A schema in which `retention.ms` is a number and `cleanup.policy` is a list. Broker configs have
/// the prefix `log.`.
pub(crate) struct Schema;

impl ConfigSchema for Schema {
    fn check(&self, kind: ResourceKind, name: &str, value: &str) -> Result<String, ConfigRefusal> {
        match (kind, name) {
            (ResourceKind::Topic, "retention.ms")
            | (ResourceKind::Broker, "log.retention.ms")
            | (_, "min.insync.replicas") => {
                let number = value.trim().parse::<i64>();
                let refusal = |_| ConfigRefusal::NotANumber { bits: 64 };
                number.map(|number| number.to_string()).map_err(refusal)
            }
            (ResourceKind::Topic, "cleanup.policy")
            | (ResourceKind::Broker, "log.cleanup.policy") => {
                let allowed: &[&str] = &["delete", "compact"];
                let mut items = value.split(',').filter(|item| !item.is_empty());
                if items.all(|item| allowed.contains(&item)) {
                    Ok(value.to_owned())
                } else {
                    Err(ConfigRefusal::NotOneOf { allowed })
                }
            }
            (ResourceKind::Topic, name) if name.starts_with("remote.") => Ok(value.to_owned()),
            (ResourceKind::Topic, "durability" | "mirror.source")
            | (ResourceKind::Broker, "broker.drained") => Ok(value.to_owned()),
            _ => Err(ConfigRefusal::Unknown { nearest: None }),
        }
    }

    /// Rejects `cleanup.policy=delete` combined with `retention.ms=0`.
    fn check_together(
        &self,
        _: &Image,
        _: ResourceKind,
        configs: &Configs,
    ) -> Result<(), (&'static str, ConfigRefusal)> {
        let is = |name, value: &str| configs.get(name).is_some_and(|it| it == value);
        if is("cleanup.policy", "delete") && is("retention.ms", "0") {
            return Err(("retention.ms", ConfigRefusal::Empty));
        }
        Ok(())
    }

    fn is_internal(&self, topic: &str) -> bool {
        topic == "__consumer_offsets"
    }

    fn list_default<'a>(&'a self, _: &'a Image, _: ResourceKind, name: &str) -> Option<&'a str> {
        name.ends_with("cleanup.policy").then_some("delete")
    }

    /// The default of `min.insync.replicas` lies between 1 and 2, and that of any other key is 10.
    fn keeps_more<'a>(&self, key: &str, one: &'a str, other: &'a str) -> Option<&'a str> {
        if key == "log.cleanup.policy" {
            return Some(if one == other { one } else { "" });
        }
        let default = if key == "min.insync.replicas" { 3 } else { 20 };
        let rank = |text: &&str| text.parse().map_or(default, |it: u32| 2 * it);
        [one, other].into_iter().max_by_key(rank)
    }

    fn survives_power_loss(&self, _: &Image, topic: &Topic) -> bool {
        topic.configs.get("durability").is_none_or(|it| it != "os")
    }
}

/// A controller with an in-memory log, which stands in for the driver.
pub(crate) struct Harness {
    pub(crate) controller: Controller,
    pub(crate) log: Vec<Vec<u8>>,
}

impl Harness {
    pub(crate) fn empty(settings: Settings) -> Self {
        Self {
            controller: Controller::new(settings, Box::new(Schema), Image::empty()),
            log: Vec::new(),
        }
    }

    /// Creates a controller with broker 1 registered.
    pub(crate) fn new() -> Self {
        Self::with_brokers(Settings::default(), &[1])
    }

    pub(crate) fn with_brokers(settings: Settings, nodes: &[i32]) -> Self {
        let mut harness = Self::empty(settings);
        for &node in nodes {
            harness.register(registration(node)).unwrap();
        }
        harness
    }

    /// Registers a broker as the successor of its current process.
    pub(crate) fn register(
        &mut self,
        mut registration: Registration,
    ) -> Result<BrokerEpoch, DecideError> {
        let current = self.image().broker(registration.node);
        registration.replaces = current.map(|broker| broker.epoch);
        registration.run.generation = current.map_or(1, |broker| broker.run.generation + 1);
        match self.commit(&Request::RegisterBroker(registration))? {
            Reply::RegisterBroker(epoch) => Ok(epoch),
            other => unreachable!("{other:?}"),
        }
    }

    /// Decides a request, round-trips each record through its encoding, and applies it.
    pub(crate) fn commit(&mut self, request: &Request) -> Result<Reply, DecideError> {
        let decision = self.controller.decide(NOW, request)?;
        for record in &decision.records {
            let bytes = record.encode();
            let read = Record::decode(&bytes).unwrap();
            assert_eq!(&read, record);
            self.controller.apply(&read).unwrap();
            self.log.push(bytes);
        }
        Ok(decision.reply)
    }

    pub(crate) fn image(&self) -> &Image {
        self.controller.image()
    }

    pub(crate) fn create(&mut self, topic: NewTopic) -> Result<(), DecideError> {
        let mode = Mode::Commit;
        let topics = vec![topic];
        match self.commit(&Request::CreateTopics { topics, mode })? {
            Reply::CreateTopics(mut results) => results.pop().unwrap().map(|_| ()),
            other => unreachable!("{other:?}"),
        }
    }

    pub(crate) fn alter(
        &mut self,
        resource: ConfigResource,
        change: ConfigChanges,
    ) -> Result<(), DecideError> {
        let mode = Mode::Commit;
        let resources = vec![ConfigAlteration { resource, change }];
        match self.commit(&Request::AlterConfigs { resources, mode })? {
            Reply::AlterConfigs(mut results) => results.pop().unwrap(),
            other => unreachable!("{other:?}"),
        }
    }

    pub(crate) fn edit(
        &mut self,
        resource: ConfigResource,
        name: &str,
        operation: ConfigOperation,
    ) -> Result<(), DecideError> {
        let change = ConfigChanges::Edit(vec![(name.to_owned(), operation)]);
        self.alter(resource, change)
    }
}

/// Builds the first registration of a broker that is active immediately.
pub(crate) fn registration(node: i32) -> Registration {
    let run = Run {
        generation: 1,
        id: [1; 16],
    };
    Registration::new(NodeId(node), run)
}

pub(crate) fn name(text: &str) -> TopicName {
    text.parse().unwrap()
}

pub(crate) fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

/// Builds a topic with the default partition count and replication factor.
pub(crate) fn topic(number: u8, text: &str) -> NewTopic {
    NewTopic {
        id: id(number),
        name: name(text),
        partition_count: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
    }
}
