//! Simulated admin requests.

use controller::image::{Broker, Partition, ReplicaState};
use controller::request::{
    ConfigOperation, ConfigResource, Election, Mode, NewPartitions, NewTopic, PartitionName,
    ReplicaAssignment, Resignation,
};
use controller::{Reply, Request};
use types::{NodeId, TopicPartition};

use crate::simulation::invariants;
use crate::simulation::world::World;
use crate::support::{name, topic};

const TOPICS: [&str; 2] = ["a", "b"];

impl World {
    pub(crate) fn admin_request(&mut self) {
        match self.rng.below(11) {
            0 | 1 => self.create(),
            2 => self.grow(),
            3 => self.set_min_isr_somewhere(),
            4 | 5 => self.reassign(),
            6 => drop(self.commit(&Request::BalanceLeaders { except: Vec::new() })),
            7 => (0..3).for_each(|_| self.elect()),
            8 => self.raise_level(),
            9 => self.resign(),
            _ => self.unregister(),
        }
    }

    pub(crate) fn raise_level(&mut self) {
        let mode = Mode::Commit;
        let level = self.image().level().max(2).cast_signed();
        let raised = self.commit(&Request::UpdateFeatures { level, mode });
        assert_eq!(raised, Ok(Reply::UpdateFeatures));
    }

    pub(crate) fn create(&mut self) {
        let number = self.rng.below(TOPICS.len());
        let new = NewTopic {
            partition_count: i32::try_from(1 + self.rng.below(2)).unwrap(),
            replication_factor: i16::try_from(1 + self.rng.below(3)).unwrap(),
            ..topic(u8::try_from(number).unwrap() + 1, TOPICS[number])
        };
        let mode = Mode::Commit;
        let topics = vec![new];
        let reply = self.commit(&Request::CreateTopics { topics, mode });
        if let Ok(Reply::CreateTopics(results)) = reply
            && let [Ok(created)] = results.as_slice()
        {
            invariants::check_spread(self.image(), self.image().topic(created.id).unwrap());
        }
    }

    fn grow(&mut self) {
        let topic = name(self.rng.pick(&TOPICS).unwrap());
        let topics = vec![NewPartitions {
            topic,
            partition_count: i32::try_from(1 + self.rng.below(3)).unwrap(),
            assignments: None,
            only_mirror: false,
        }];
        let mode = Mode::Commit;
        drop(self.commit(&Request::CreatePartitions { topics, mode }));
    }

    fn set_min_isr_somewhere(&mut self) {
        use controller::request::{ConfigAlteration, ConfigChanges};

        let topic = name(self.rng.pick(&TOPICS).unwrap());
        let resource = if self.rng.percent(70) {
            ConfigResource::Topic(topic)
        } else {
            ConfigResource::AllBrokers
        };
        let value = (1 + self.rng.below(3)).to_string();
        let set = (
            "min.insync.replicas".to_owned(),
            ConfigOperation::Set(value),
        );
        let change = ConfigChanges::Edit(vec![set]);
        let resources = vec![ConfigAlteration { resource, change }];
        let mode = Mode::Commit;
        drop(self.commit(&Request::AlterConfigs { resources, mode }));
    }

    fn some_partition(&mut self) -> Option<(TopicPartition, PartitionName, Partition)> {
        let partitions = self.partitions();
        let id = self.rng.pick(&partitions)?;
        let topic = self.image().topic(id.topic)?;
        let name = PartitionName {
            topic: topic.name.clone(),
            index: id.partition.get(),
        };
        Some((id, name, topic.partition(id.partition)?.clone()))
    }

    fn reassign(&mut self) {
        let Some((_, partition, _)) = self.some_partition() else {
            return;
        };
        let nodes: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let count = 1 + self.rng.below(3);
        let wanted = self.rng.percent(75);
        let replicas = wanted.then(|| self.rng.draw(&nodes, count));
        let request = Request::AlterPartitionReassignments {
            assignments: vec![ReplicaAssignment {
                partition,
                replicas,
            }],
            allow_replication_factor_change: true,
        };
        drop(self.commit(&request));
    }

    /// Makes a replica resign, as it does when its disk is corrupt.
    fn resign(&mut self) {
        let Some((id, _, partition)) = self.some_partition() else {
            return;
        };
        let nodes: Vec<NodeId> = partition.replicas.iter().map(|it| it.node).collect();
        let any = self.rng.pick(&nodes);
        let (node, resignation) = if self.rng.percent(70) {
            (partition.leader, Resignation::Leadership { successor: any })
        } else {
            (any, Resignation::Eligibility)
        };
        let broker = node.and_then(|node| self.image().broker(node));
        if let Some((node, epoch)) = node.zip(broker.map(|it| it.epoch)) {
            drop(self.commit(&Request::Resign {
                node,
                epoch,
                partitions: vec![(id, resignation)],
            }));
        }
    }

    /// Requests an election. An unclean one loses the committed records that the new leader lacks.
    fn elect(&mut self) {
        let Some((id, name, before)) = self.some_partition() else {
            return;
        };
        if before.leader.is_none() {
            (0..self.nodes.len()).for_each(|node| self.report_log_ends(node));
            if self.rng.percent(50) {
                let node = self.rng.below(self.nodes.len());
                self.restart_with_data_loss(node);
            }
        }
        let before = self.image().partition(id).unwrap().clone();
        let election = if before.leader.is_none() {
            Election::Unclean(self.ends.clone())
        } else {
            Election::Preferred
        };
        let partitions = Some(vec![name]);
        let reply = self.commit(&Request::ElectLeaders {
            election,
            partitions,
        });
        let Ok(Reply::ElectLeaders(results)) = reply else {
            unreachable!("{reply:?}");
        };
        if before.leader.is_some() || results[0].1.is_err() {
            return;
        }
        let after = self.image().partition(id).unwrap().clone();
        let log = |node: NodeId| {
            let index = self.nodes.iter().position(|it| it.id == node).unwrap();
            (index, after.replica(node).unwrap().incarnation)
        };
        let (leader, incarnation) = log(after.leader.unwrap());
        let leader_end = self.log_end(leader, incarnation);
        for replica in after.replicas.iter().filter(|it| !it.is_offline) {
            let is_active = self
                .image()
                .broker(replica.node)
                .is_some_and(Broker::is_active);
            let (node, incarnation) = log(replica.node);
            let is_running = self.nodes[node].view().is_some();
            let other = self.log_end(node, incarnation);
            assert!(
                !is_active || !is_running || other <= leader_end,
                "{other:?} is beyond the leader's {leader_end:?}"
            );
        }
        assert_eq!(after.in_state(ReplicaState::Eligible).count(), 0);
        let kept = self.nodes[leader].disk.logs.get(&incarnation);
        let kept = kept.map_or(&[][..], |log| &log.records);
        let committed = self.committed.entry(id).or_default();
        let common = committed
            .iter()
            .zip(kept)
            .take_while(|(left, right)| left == right);
        let common = common.count();
        committed.truncate(common);
    }

    fn unregister(&mut self) {
        let gone = self.nodes.iter().filter(|node| node.process.is_none());
        let gone: Vec<NodeId> = gone.map(|node| node.id).collect();
        if let Some(node) = self.rng.pick(&gone)
            && self.rng.percent(30)
            && self.image().level() > 1
        {
            drop(self.commit(&Request::UnregisterBroker(node)));
        }
    }
}
