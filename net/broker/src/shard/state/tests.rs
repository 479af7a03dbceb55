//! The work of a shard grows with the change of the metadata, not with the size of the cluster.

use controller::image::Run;
use controller::request::{BrokerStep, Mode, NewTopic, Registration, TopicReference};
use controller::{Controller, Request, Settings};
use runtime::sim::Simulation;
use types::TimestampMs;

use super::*;
use crate::config::Schema;
use crate::shard::{Directories, Directory};

/// The only shard of node 1, and the controller of a cluster of three.
struct Fixture {
    shard: Shard,
    controller: Controller,
}

impl Fixture {
    async fn new(mesh: Mesh<ShardRequest, ShardResponse>) -> Self {
        let config = Arc::new(NodeConfig::default());
        let schema = Box::new(Schema::new(Arc::clone(&config)));
        let mut fixture = Self {
            shard: Shard::new(mesh, config),
            controller: Controller::new(Settings::default(), schema, Image::empty()),
        };
        // Logs in a directory that is out of service need no disk.
        let directory = Directory {
            path: "/missing".into(),
            has_lost_power: false,
            found: Err("there is no disk".to_owned()),
        };
        let opening = Opening {
            directories: Directories {
                list: vec![directory],
                is_complete: true,
            },
            image: Image::empty(),
            cluster_id: String::new(),
            cluster: None,
        };
        fixture.shard.open(opening).await.unwrap();
        for node in 1..=3 {
            let registration = Registration::new(NodeId(node), Run::default());
            fixture.visits_of(&Request::RegisterBroker(registration));
        }
        fixture
    }

    /// Executes a request, and returns how many partitions the shard visited for it.
    fn visits_of(&mut self, request: &Request) -> usize {
        let decision = self.controller.decide(TimestampMs(0), request).unwrap();
        for record in &decision.records {
            self.controller.apply(record).unwrap();
        }
        self.shard.apply(&decision.records);
        self.shard.partitions.visits.take()
    }
}

fn topic_id(number: u128) -> TopicId {
    TopicId(number.to_be_bytes())
}

fn creation(numbers: std::ops::Range<u128>) -> Request {
    let topic = |number| NewTopic {
        id: topic_id(number),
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

#[test]
fn a_shard_visits_only_the_partitions_that_change() {
    let simulation = Simulation::new(1);
    let node = simulation.spawn_node("node", 1, |mesh| async {
        let mut fixture = Box::pin(Fixture::new(mesh)).await;
        assert_eq!(fixture.visits_of(&creation(1..501)), 500);
        assert_eq!(fixture.visits_of(&creation(501..502)), 1);
        let node = NodeId(2);
        let epoch = fixture.controller.image().broker(node).unwrap().epoch;
        let step = BrokerStep::Fence;
        assert_eq!(
            fixture.visits_of(&Request::ChangeBroker { node, epoch, step }),
            501
        );
        let deleted = (1..=10).map(|number| TopicReference::Id(topic_id(number)));
        assert_eq!(
            fixture.visits_of(&Request::DeleteTopics(deleted.collect())),
            10
        );
        assert_eq!(fixture.shard.partitions().len(), 491);
    });
    simulation.join(&node);
}
