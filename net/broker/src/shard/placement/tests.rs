//! The balance of the shards, for the assignments that the real controller makes.

use config::{NodeConfig, Schema};
use controller::image::Run;
use controller::request::{
    BrokerStep, Mode, NewPartitions, NewTopic, PartitionName, Registration, ReplicaAssignment,
    TopicReference,
};
use controller::{Controller, Request, Settings};
use types::TimestampMs;

use super::*;

struct Cluster {
    controller: Controller,
    nodes: Vec<Placement>,
    created: u32,
}

impl Cluster {
    fn new(nodes: i32, shards: u16, racks: i32) -> Self {
        let schema = Box::new(Schema::new(Arc::new(NodeConfig::default())));
        let placement = |node| Placement::new(NodeId(node), shards);
        let mut cluster = Self {
            controller: Controller::new(Settings::default(), schema, Image::empty()),
            nodes: (1..=nodes).map(placement).collect(),
            created: 0,
        };
        for node in 1..=nodes {
            cluster.execute(&Request::RegisterBroker(Registration {
                rack: Some(format!("rack-{}", node % racks)),
                ..Registration::new(NodeId(node), Run::default())
            }));
        }
        cluster
    }

    /// Returns the number of topics that the nodes have placed again.
    fn execute(&mut self, request: &Request) -> usize {
        let now = TimestampMs(self.created.into());
        let records = self.controller.decide(now, request).unwrap().records;
        assert!(!records.is_empty(), "{request:?} was refused");
        for record in &records {
            self.controller.apply(record).unwrap();
        }
        let apply = |it: &mut Placement| it.apply(self.controller.image(), &records).len();
        self.nodes.iter_mut().map(apply).sum()
    }

    fn create(&mut self, partition_count: i32) -> TopicId {
        self.created += 1;
        let id = TopicId((u128::MAX / u128::from(self.created + 2)).to_le_bytes());
        let topic = NewTopic {
            id,
            name: format!("t{}", self.created).parse().unwrap(),
            partition_count,
            replication_factor: 3,
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        self.execute(&Request::CreateTopics {
            topics: vec![topic],
            mode: Mode::Commit,
        });
        id
    }

    /// Returns the largest count on any shard, in percent of the mean of its node.
    fn busiest(&self, counts: impl Fn(&Partition, NodeId) -> bool) -> usize {
        let of_node = |node: &Placement| {
            let mut shards = vec![0_usize; node.counts.shards.into()];
            for topic in self.controller.image().topics() {
                for (partition, place) in topic.partitions.iter().zip(&*node.topics[&topic.id]) {
                    assert_eq!(place.is_some(), partition.replica(node.node).is_some());
                    if let Some(place) = place.filter(|_| counts(partition, node.node)) {
                        shards[place.shard.index()] += 1;
                    }
                }
            }
            (100 * shards.iter().max()? * shards.len()).checked_div(shards.iter().sum())
        };
        self.nodes.iter().filter_map(of_node).max().unwrap()
    }

    /// Returns [`Self::busiest`] for leaders, for replicas, and for leaders without the first node.
    fn balance(mut self) -> [usize; 3] {
        let leads = |it: &Partition, node| it.leader == Some(node);
        let leaders = self.busiest(leads);
        let node = NodeId(1);
        let epoch = self.controller.image().broker(node).unwrap().epoch;
        let step = BrokerStep::Fence;
        let placed = self.execute(&Request::ChangeBroker { node, epoch, step });
        assert_eq!(placed, 0, "an election places nothing");
        [leaders, self.busiest(|_, _| true), self.busiest(leads)]
    }
}

/// Lets `fill` create at least the given number of partitions, which is four for each shard.
fn check_shapes(fill: fn(&mut Cluster, i32)) {
    let is_full = std::env::var_os("RIVERRUN_FULL").is_some();
    let mut worst = [0; 3];
    for nodes in 3..=12 {
        for shards in [2, 3, 4, 6, 7, 8, 12, 16, 32, 64] {
            if !is_full && shards > 8 && nodes > 4 {
                continue;
            }
            for racks in [1, 3] {
                let mut cluster = Cluster::new(nodes, shards, racks);
                fill(&mut cluster, 4 * nodes * i32::from(shards));
                let found = cluster.balance();
                assert!(
                    found[0] <= 150 && found[1] <= 130 && found[2] <= 200,
                    "{nodes} nodes of {shards} shards in {racks} racks: {found:?}"
                );
                worst = [0, 1, 2].map(|it| found[it].max(worst[it]));
            }
        }
    }
    println!("leaders, replicas and leaders after a failure, in percent of the mean: {worst:?}");
}

#[test]
fn one_topic_is_balanced() {
    check_shapes(|cluster, count| {
        cluster.create(count);
    });
}

#[test]
fn topics_of_one_partition_are_balanced() {
    check_shapes(|cluster, count| {
        for _ in 0..count {
            cluster.create(1);
        }
    });
}

#[test]
fn topics_of_mixed_sizes_are_balanced() {
    check_shapes(|cluster, mut count| {
        for size in [3, 1, 6, 2, 3, 12, 1, 50].into_iter().cycle() {
            if count <= 0 {
                break;
            }
            cluster.create(size);
            count -= size;
        }
    });
}

#[test]
fn added_partitions_are_balanced_and_move_no_others() {
    check_shapes(|cluster, count| {
        let id = cluster.create(1);
        for step in 1..=11 {
            let before = Arc::clone(&cluster.nodes[0].topics[&id]);
            let more = NewPartitions {
                topic: "t1".parse().unwrap(),
                partition_count: count * step / 11,
                assignments: None,
                only_mirror: false,
            };
            cluster.execute(&Request::CreatePartitions {
                topics: vec![more],
                mode: Mode::Commit,
            });
            assert!(cluster.nodes[0].topics[&id].starts_with(&before));
        }
    });
}

#[test]
fn replicas_that_are_reassigned_one_by_one_are_balanced() {
    for shards in [2, 7, 8, 16] {
        let mut cluster = Cluster::new(3, shards, 1);
        let count = 12 * i32::from(shards);
        cluster.create(count);
        cluster.nodes = vec![Placement::new(NodeId(4), shards)];
        let added = Registration::new(NodeId(4), Run::default());
        cluster.execute(&Request::RegisterBroker(added));
        for index in 0..count {
            let mut replicas = [4, 1, 2].map(NodeId);
            replicas.rotate_left(usize::try_from(index % 3).unwrap());
            let topic = "t1".parse().unwrap();
            cluster.execute(&Request::AlterPartitionReassignments {
                assignments: vec![ReplicaAssignment {
                    partition: PartitionName { topic, index },
                    replicas: Some(replicas.into()),
                }],
                allow_replication_factor_change: false,
            });
        }
        let leaders = cluster.busiest(|it, node| succession(it).next() == Some(node));
        let replicas = cluster.busiest(|_, _| true);
        assert!(leaders <= 150 && replicas <= 130, "{leaders}, {replicas}");
    }
}

#[test]
fn a_new_topic_takes_the_place_of_a_deleted_one() {
    let mut cluster = Cluster::new(3, 8, 1);
    let topics = [(); 8].map(|()| cluster.create(1));
    cluster.execute(&Request::DeleteTopics(vec![TopicReference::Id(topics[3])]));
    cluster.create(1);
    assert_eq!(cluster.nodes[0].counts.all, [1; 8]);
    assert_eq!(cluster.nodes[0].topics.len(), 8);
}

#[test]
fn shard_0_gets_a_ninth_less_on_a_large_node() {
    let mut cluster = Cluster::new(3, 16, 1);
    cluster.create(15 * 27 + 24);
    assert_eq!(cluster.nodes[0].counts.all[..3], [24, 27, 27]);
}

/// Replication then needs no relay.
#[test]
fn nodes_with_the_same_partitions_agree_also_after_a_restart() {
    let mut cluster = Cluster::new(3, 8, 1);
    for size in [50, 1, 7, 100, 3] {
        cluster.create(size);
    }
    let mut restarted = Placement::new(NodeId(1), 8);
    restarted.restore(cluster.controller.image());
    assert!(cluster.nodes.iter().all(|it| it.topics == restarted.topics));
}

#[test]
fn a_snapshot_moves_nothing_and_a_restart_restores_the_balance() {
    let mut cluster = Cluster::new(3, 2, 1);
    let topics = [(); 12].map(|()| cluster.create(1));
    let is_first = |id: &TopicId| cluster.nodes[0].topics[id][0].unwrap().shard == ShardId(0);
    let deleted = topics.into_iter().filter(is_first).map(TopicReference::Id);
    cluster.execute(&Request::DeleteTopics(deleted.collect()));
    cluster.nodes[0].restore(cluster.controller.image());
    assert_eq!(cluster.nodes[0].counts.all, [0, 6]);
    let mut restarted = Placement::new(NodeId(1), 2);
    restarted.restore(cluster.controller.image());
    assert_eq!(restarted.counts.all, [3, 3]);
}
