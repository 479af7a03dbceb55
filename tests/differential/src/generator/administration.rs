//! Cluster-wide requests, such as elections, reassignments, features and the quorum.

use std::collections::BTreeSet;

use wire::api::ApiKey;

use super::state::Generator;
use super::transactions::UNKNOWN_PRODUCER;
use crate::script::{ADMIN_CONNECTION, Nodes, RUN};
use crate::tree::{ResponseRef, Tree, body};

impl Generator {
    /// Adds a random cluster request.
    pub(super) fn cluster_step(&mut self) {
        match self.rng.below(14) {
            0 => self.describe_cluster(),
            1..=3 => self.elect_leaders(),
            4 | 5 => self.reassign(),
            6 => self.list_reassignments(),
            7 => self.update_features(),
            8 => self.list_transactions(),
            9 => self.describe_transactions(),
            10 => {
                let broker = self.rng.choose(&[99, -1, i32::MAX]);
                self.send_admin(ApiKey::UnregisterBroker, body! { broker_id: broker });
            }
            11 => self.describe_quorum(),
            12 if self.nodes == Nodes::One => self.change_voters(),
            _ => {
                let name = self
                    .rng
                    .choose(&["client", "client", "client", "", "no spaces"]);
                let version = self.rng.choose(&["1.0", "1.0", "1.0", "", "-"]);
                let body = body! { client_software_name: name, client_software_version: version };
                self.send_admin(ApiKey::ApiVersions, body);
                self.check_destination();
            }
        }
    }

    /// Asks whether the broker is a certain node of a certain cluster.
    fn check_destination(&mut self) {
        let body = body! { endpoint_type: 1_i8 };
        let step = self.send_within(ADMIN_CONNECTION, ApiKey::DescribeCluster, (1, 2), body);
        let path = "cluster_id".to_owned();
        let own = Tree::from(ResponseRef { step, path });
        let cluster = self
            .rng
            .choose(&[own.clone(), own, "another".into(), Tree::Null]);
        let node = self.rng.choose(&[1, 1, 99, -1]);
        let body = body! {
            client_software_name: "client", client_software_version: "1.0",
            cluster_id: cluster, node_id: node,
        };
        self.send_within(ADMIN_CONNECTION, ApiKey::ApiVersions, (5, 5), body);
    }

    fn describe_quorum(&mut self) {
        let count = self.rng.choose(&[0, 1, 1, 1, 2]);
        let topic = |generator: &mut Self| {
            let name = generator
                .rng
                .choose(&["__cluster_metadata", "__cluster_metadata", "other"]);
            let index = generator.rng.choose(&[0, 0, 1, -1]);
            body! { topic_name: name, partitions: vec![body! { partition_index: index }] }
        };
        let topics: Vec<Tree> = (0..count).map(|_| topic(self)).collect();
        self.send_admin(ApiKey::DescribeQuorum, body! { topics: topics });
    }

    /// Both sides are single nodes, so neither actually changes its voters.
    fn change_voters(&mut self) {
        let cluster = self.rng.choose(&[None, Some("another")]);
        let voter = self.rng.choose(&[1, 2, -1]);
        let listener = body! { name: "CONTROLLER", host: "127.0.0.1", port: 9 };
        if self.rng.once_in(2) {
            let body = body! { cluster_id: cluster, voter_id: voter };
            self.send_admin(ApiKey::RemoveRaftVoter, body);
        } else {
            let listeners = vec![listener];
            let body = body! { cluster_id: cluster, timeout_ms: 100, voter_id: voter, listeners: listeners };
            self.send_admin(ApiKey::AddRaftVoter, body);
        }
    }

    fn describe_cluster(&mut self) {
        let body = body! {
            include_cluster_authorized_operations: self.rng.once_in(2),
            endpoint_type: self.rng.choose(&[1_i8, 1, 1, 0, 3]),
            include_fenced_brokers: self.rng.once_in(2),
        };
        self.send_admin(ApiKey::DescribeCluster, body);
    }

    fn named_partitions(&mut self, field: &'static str, list: &'static str) -> Vec<Tree> {
        let count = self.rng.choose(&[0, 1, 1, 2]);
        (0..count)
            .map(|_| {
                let (name, partitions) = (self.any_topic(), self.any_partitions());
                Tree::Fields(vec![(field, name.into()), (list, partitions.into())])
            })
            .collect()
    }

    fn elect_leaders(&mut self) {
        let topics = self.named_partitions("topic", "partitions");
        let topics = if self.rng.once_in(8) {
            Tree::Null
        } else {
            topics.into()
        };
        let kind = self.rng.choose(&[0_i8, 0, 1, 2, -1]);
        self.send_admin(
            ApiKey::ElectLeaders,
            body! { election_type: kind, topic_partitions: topics },
        );
    }

    fn reassign(&mut self) {
        let count = self.rng.choose(&[0, 1, 1, 2]);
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
                Nodes::One => generator.rng.choose(&choices),
                Nodes::Three => generator.rng.choose(&of_three),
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
        let change = self.rng.once_in(2);
        let body = body! { allow_replication_factor_change: change, topics: topics };
        self.send_admin(ApiKey::AlterPartitionReassignments, body);
    }

    fn list_reassignments(&mut self) {
        let topics = self.named_partitions("name", "partition_indexes");
        let topics = if self.rng.once_in(3) {
            Tree::Null
        } else {
            topics.into()
        };
        self.send_admin(ApiKey::ListPartitionReassignments, body! { topics: topics });
    }

    fn update_features(&mut self) {
        let count = self.rng.choose(&[0, 1, 1, 2]);
        let update = |generator: &mut Self| {
            let name =
                generator
                    .rng
                    .choose(&["no.such.feature", "", "another", "metadata.version"]);
            let level = generator.rng.choose(&[1_i16, 0, -1, 99, 33]);
            let kind = generator.rng.choose(&[1_i8, 1, 2, 3, 0, 9]);
            let downgrade = generator.rng.once_in(2);
            body! { feature: name, max_version_level: level, allow_downgrade: downgrade, upgrade_type: kind }
        };
        let updates: Vec<Tree> = (0..count).map(|_| update(self)).collect();
        let body = body! { feature_updates: updates, validate_only: self.rng.once_in(2) };
        self.send_admin(ApiKey::UpdateFeatures, body);
    }

    fn list_transactions(&mut self) {
        let pattern = self.rng.choose(&[None, Some(".*"), Some("["), Some("")]);
        let states = self.rng.choose(&["Ongoing", "Empty", "nonsense", ""]);
        // With an invalid pattern, Kafka reports only that error and not the unknown states.
        let states = if pattern != Some("[") && self.rng.once_in(2) {
            vec![states]
        } else {
            Vec::new()
        };
        let producers = if self.rng.once_in(2) {
            vec![-1, UNKNOWN_PRODUCER]
        } else {
            Vec::new()
        };
        let body = body! {
            state_filters: states, producer_id_filters: producers,
            duration_filter: self.rng.choose(&[-1_i64, 86_400_000]), transactional_id_pattern: pattern,
        };
        self.send_admin(ApiKey::ListTransactions, body);
    }

    fn describe_transactions(&mut self) {
        let count = self.rng.choose(&[0, 1, 2]);
        let names = [
            format!("{RUN}-transaction"),
            format!("{RUN}-other"),
            String::new(),
        ];
        let names: Vec<String> = (0..count).map(|_| self.rng.choose(&names)).collect();
        self.send_admin(
            ApiKey::DescribeTransactions,
            body! { transactional_ids: names },
        );
    }
}
