//! Cluster-wide requests, such as elections, reassignments, features and the quorum.

use std::collections::BTreeSet;

use wire::api::ApiKey;

use super::maker::Generator;
use crate::script::{Nodes, RUN};
use crate::tree::{Tree, body};

impl Generator {
    /// Adds a random cluster request.
    pub(super) fn cluster_step(&mut self) {
        match self.chance.below(14) {
            0 => self.describe_cluster(),
            1..=3 => self.elect_leaders(),
            4 | 5 => self.reassign(),
            6 => self.list_reassignments(),
            7 => self.update_features(),
            8 => self.list_transactions(),
            9 => self.describe_transactions(),
            10 => {
                let broker = self.chance.of(&[99, -1, i32::MAX]);
                self.ask(ApiKey::UnregisterBroker, body! { broker_id: broker });
            }
            11 => self.describe_quorum(),
            12 if self.nodes == Nodes::One => self.change_voters(),
            _ => {
                let name = self
                    .chance
                    .of(&["client", "client", "client", "", "no spaces"]);
                let version = self.chance.of(&["1.0", "1.0", "1.0", "", "-"]);
                let body = body! { client_software_name: name, client_software_version: version };
                self.ask(ApiKey::ApiVersions, body);
            }
        }
    }

    fn describe_quorum(&mut self) {
        let count = self.chance.of(&[0, 1, 1, 1, 2]);
        let topic = |generator: &mut Self| {
            let name = generator
                .chance
                .of(&["__cluster_metadata", "__cluster_metadata", "other"]);
            let index = generator.chance.of(&[0, 0, 1, -1]);
            body! { topic_name: name, partitions: vec![body! { partition_index: index }] }
        };
        let topics: Vec<Tree> = (0..count).map(|_| topic(self)).collect();
        self.ask(ApiKey::DescribeQuorum, body! { topics: topics });
    }

    /// Both sides are single nodes, so neither actually changes its voters.
    fn change_voters(&mut self) {
        let cluster = self.chance.of(&[None, Some("another")]);
        let voter = self.chance.of(&[1, 2, -1]);
        let listener = body! { name: "CONTROLLER", host: "127.0.0.1", port: 9 };
        if self.chance.once_in(2) {
            let body = body! { cluster_id: cluster, voter_id: voter };
            self.ask(ApiKey::RemoveRaftVoter, body);
        } else {
            let listeners = vec![listener];
            let body = body! { cluster_id: cluster, timeout_ms: 100, voter_id: voter, listeners: listeners };
            self.ask(ApiKey::AddRaftVoter, body);
        }
    }

    fn describe_cluster(&mut self) {
        let body = body! {
            include_cluster_authorized_operations: self.chance.once_in(2),
            endpoint_type: self.chance.of(&[1_i8, 1, 1, 0, 3]),
            include_fenced_brokers: self.chance.once_in(2),
        };
        self.ask(ApiKey::DescribeCluster, body);
    }

    fn named_partitions(&mut self, field: &'static str, list: &'static str) -> Vec<Tree> {
        let count = self.chance.of(&[0, 1, 1, 2]);
        (0..count)
            .map(|_| {
                let (name, partitions) = (self.any_topic(), self.any_partitions());
                Tree::Fields(vec![(field, name.into()), (list, partitions.into())])
            })
            .collect()
    }

    fn elect_leaders(&mut self) {
        let topics = self.named_partitions("topic", "partitions");
        let topics = if self.chance.once_in(8) {
            Tree::Null
        } else {
            topics.into()
        };
        let kind = self.chance.of(&[0_i8, 0, 1, 2, -1]);
        self.ask(
            ApiKey::ElectLeaders,
            body! { election_type: kind, topic_partitions: topics },
        );
    }

    fn reassign(&mut self) {
        let count = self.chance.of(&[0, 1, 1, 2]);
        let partition = |generator: &mut Self, index: i32| {
            let choices: [Option<&[i32]>; 7] = [
                None,
                Some(&[1]),
                Some(&[1]),
                Some(&[2]),
                Some(&[1, 1]),
                Some(&[]),
                Some(&[-1]),
            ];
            // No choice removes a replica, because Kafka then starts a new leader epoch and
            // riverrun does not.
            let of_three: [Option<&[i32]>; 6] = [
                None,
                Some(&[2, 1, 3]),
                Some(&[3, 2, 1]),
                Some(&[1, 2, 3]),
                Some(&[1, 4]),
                Some(&[2, 2]),
            ];
            let replicas = match generator.nodes {
                Nodes::One => generator.chance.of(&choices),
                Nodes::Three => generator.chance.of(&of_three),
            };
            let replicas = replicas.map(<[i32]>::to_vec);
            body! { partition_index: index, replicas: replicas }
        };
        let mut named = BTreeSet::new();
        let mut topic = |generator: &mut Self| {
            let (name, mut indexes) = (generator.any_topic(), generator.any_partitions());
            if generator.nodes == Nodes::Three {
                indexes.retain(|&index| named.insert((name.clone(), index)));
            }
            let partitions: Vec<Tree> = indexes
                .into_iter()
                .map(|index| partition(generator, index))
                .collect();
            body! { name: name, partitions: partitions }
        };
        let topics: Vec<Tree> = (0..count).map(|_| topic(self)).collect();
        let change = self.chance.once_in(2);
        let body = body! { allow_replication_factor_change: change, topics: topics };
        self.ask(ApiKey::AlterPartitionReassignments, body);
    }

    fn list_reassignments(&mut self) {
        let topics = self.named_partitions("name", "partition_indexes");
        let topics = if self.chance.once_in(3) {
            Tree::Null
        } else {
            topics.into()
        };
        self.ask(ApiKey::ListPartitionReassignments, body! { topics: topics });
    }

    fn update_features(&mut self) {
        let count = self.chance.of(&[0, 1, 1, 2]);
        let update = |generator: &mut Self| {
            let name = generator
                .chance
                .of(&["no.such.feature", "", "another", "metadata.version"]);
            let level = generator.chance.of(&[1_i16, 0, -1, 99, 30]);
            let kind = generator.chance.of(&[1_i8, 1, 2, 3, 0, 9]);
            let downgrade = generator.chance.once_in(2);
            body! { feature: name, max_version_level: level, allow_downgrade: downgrade, upgrade_type: kind }
        };
        let updates: Vec<Tree> = (0..count).map(|_| update(self)).collect();
        let body = body! { feature_updates: updates, validate_only: self.chance.once_in(2) };
        self.ask(ApiKey::UpdateFeatures, body);
    }

    fn list_transactions(&mut self) {
        let pattern = self.chance.of(&[None, Some(".*"), Some("["), Some("")]);
        let states = self.chance.of(&["Ongoing", "Empty", "nonsense", ""]);
        // With an invalid pattern, Kafka reports only that error and not the unknown states.
        let states = if pattern != Some("[") && self.chance.once_in(2) {
            vec![states]
        } else {
            Vec::new()
        };
        let producers = if self.chance.once_in(2) {
            vec![-1_i64, 5]
        } else {
            Vec::new()
        };
        let body = body! {
            state_filters: states, producer_id_filters: producers,
            duration_filter: self.chance.of(&[-1_i64, 0, 1000]), transactional_id_pattern: pattern,
        };
        self.ask(ApiKey::ListTransactions, body);
    }

    fn describe_transactions(&mut self) {
        let count = self.chance.of(&[0, 1, 2]);
        let names = [
            format!("{RUN}-transaction"),
            format!("{RUN}-other"),
            String::new(),
        ];
        let names: Vec<String> = (0..count).map(|_| self.chance.of(&names)).collect();
        self.ask(
            ApiKey::DescribeTransactions,
            body! { transactional_ids: names },
        );
    }
}
