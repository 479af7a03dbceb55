//! The generator's state, and the helpers that all request generators share.

use std::collections::BTreeMap;

use rng::Rng;
use wire::api::ApiKey;

use super::model::Group;
use super::routing::{self, Route};
use crate::messages::VersionedApi;
use crate::script::{ADMIN_CONNECTION, Due, Nodes, RUN, Step, unknown_id};
use crate::tree::{ResponseRef, Tree, body};

/// The number of distinct topic names, group names, and user or client names in a script.
pub(super) const TOPICS: usize = 4;
pub(super) const GROUPS: usize = 4;
pub(super) const NAMES: usize = 3;

/// Fake topic IDs derived from names start at this number, and lower numbers are for steps that
/// created no topic. The ranges are disjoint because one request can contain both kinds.
const UNKNOWN_NAMES_MIN: usize = 1 << 15;

/// A script under construction.
pub(super) struct Generator {
    pub(super) rng: Rng,
    pub(super) nodes: Nodes,
    pub(super) steps: Vec<Step>,
    pub(super) groups: Vec<Group>,
    /// The step that most recently created each topic.
    pub(super) created: [Option<usize>; TOPICS],
    /// Other topics that may exist.
    pub(super) others: Vec<String>,
    /// A counter for unique names and values.
    pub(super) names_next: usize,
    /// Whether the script has sent DeleteRecords.
    pub(super) deleted: bool,
    /// The steps that requested producer IDs.
    pub(super) producers: Vec<usize>,
    /// The log end offset of the stable topic.
    pub(super) stable_end: i64,
}

impl Generator {
    /// Adds a step and returns its ID. In a cluster, the request may be redirected or copied to
    /// another node.
    pub(super) fn push(
        &mut self,
        mut connection: usize,
        api: VersionedApi,
        mut body: Tree,
        due: Due,
        releases: Vec<usize>,
    ) -> usize {
        if self.nodes == Nodes::Three {
            routing::make_deterministic(api.key, &mut body);
            match routing::route(&mut self.rng, api, &body, &stable_topic()) {
                Route::First => {}
                Route::Instead(other) => connection = other,
                Route::Also(other) => {
                    self.add(other, api, body.clone(), Due::Now, Vec::new());
                }
            }
        }
        self.add(connection, api, body, due, releases)
    }

    fn add(
        &mut self,
        connection: usize,
        api: VersionedApi,
        body: Tree,
        due: Due,
        releases: Vec<usize>,
    ) -> usize {
        let id = self.steps.len();
        self.steps.push(Step {
            id,
            connection,
            api,
            body,
            due,
            releases,
        });
        id
    }

    /// Adds a request in a random version. Its response is due immediately.
    pub(super) fn send(&mut self, connection: usize, key: ApiKey, body: Tree) -> usize {
        let versions = VersionedApi::versions(key);
        self.send_within(connection, key, (versions.min, versions.max), body)
    }

    /// Like [`Self::send`], with an inclusive range of versions.
    pub(super) fn send_within(
        &mut self,
        connection: usize,
        key: ApiKey,
        versions: (i16, i16),
        body: Tree,
    ) -> usize {
        let version = self.version(versions.0, versions.1);
        self.push(
            connection,
            VersionedApi { key, version },
            body,
            Due::Now,
            Vec::new(),
        )
    }

    /// Like [`Self::send`], on the connection that no group member uses.
    pub(super) fn send_admin(&mut self, key: ApiKey, body: Tree) -> usize {
        self.send(ADMIN_CONNECTION, key, body)
    }

    /// Creates a topic with the CreateTopics version that returns the topic ID.
    pub(super) fn create_by_ids(&mut self, topic: Tree) -> usize {
        let body = body! { topics: vec![topic], timeout_ms: 20_000 };
        self.send_within(ADMIN_CONNECTION, ApiKey::CreateTopics, (7, 7), body)
    }

    /// Returns a random version in `min..=max`.
    pub(super) fn version(&mut self, min: i16, max: i16) -> i16 {
        let count = usize::try_from(max - min).unwrap_or(0) + 1;
        min + i16::try_from(self.rng.below(count)).unwrap_or(0)
    }

    /// Returns a number that is unique within the script.
    pub(super) fn fresh(&mut self) -> usize {
        self.names_next += 1;
        self.names_next
    }

    /// Returns a topic name, usually of an existing topic.
    pub(super) fn any_topic(&mut self) -> String {
        match self.rng.below(12) {
            0 => format!("{RUN}-nowhere"),
            1 => self.rng.choose(&BAD_NAMES).to_owned(),
            _ => topic_name(self.rng.below(TOPICS)),
        }
    }

    /// Returns the ID from the topic's most recent creation, or an unknown ID if there is none.
    pub(super) fn id_of(&self, name: &str) -> Tree {
        let index = (0..TOPICS).find(|index| topic_name(*index) == name);
        let step = index.and_then(|index| self.created[index]);
        let path = "topics.0.topic_id".to_owned();
        let unknown = || {
            let sum: usize = name.bytes().map(usize::from).sum();
            Tree::Uuid(unknown_id(UNKNOWN_NAMES_MIN + sum))
        };
        step.map_or_else(unknown, |step| ResponseRef { step, path }.into())
    }

    /// Returns a partition index, usually of an existing partition.
    pub(super) fn any_partition(&mut self) -> i32 {
        self.rng.choose(&[0, 0, 0, 0, 1, 1, 2, 3, 99, -1, i32::MAX])
    }

    /// Returns a list of partition indexes, which may be empty or contain duplicates.
    pub(super) fn any_partitions(&mut self) -> Vec<i32> {
        let count = self.rng.choose(&[0, 1, 1, 1, 2, 3]);
        (0..count).map(|_| self.any_partition()).collect()
    }

    /// Returns distinct topics, each with at least one partition. Kafka merges duplicate topics and
    /// drops empty ones, and real clients send neither.
    pub(super) fn any_topics(&mut self) -> BTreeMap<String, Vec<i32>> {
        let count = self.rng.choose(&[0, 1, 1, 1, 2, 2, 3]);
        let topics = (0..count).map(|_| (self.any_topic(), self.any_partitions()));
        topics
            .filter(|(_, partitions)| !partitions.is_empty())
            .collect()
    }

    /// Returns a user name or client ID.
    pub(super) fn any_name(&mut self) -> String {
        match self.rng.below(8) {
            0 => String::new(),
            number => name(number % NAMES),
        }
    }

    /// Returns a group ID, usually of an existing group.
    pub(super) fn any_group(&mut self) -> String {
        match self.rng.below(12) {
            0 => format!("{RUN}-nobody"),
            1 => String::new(),
            _ => group_name(self.rng.below(GROUPS)),
        }
    }
}

/// Invalid topic names.
pub(super) const BAD_NAMES: [&str; 7] = [
    "",
    ".",
    "..",
    "no spaces",
    "s/lash",
    "ümlaut",
    "M\u{fffd}ller",
];

pub(super) fn topic_name(index: usize) -> String {
    format!("{RUN}-topic-{index}")
}

/// Returns the name of the topic that exists, with unchanged configs, for the whole script.
pub(super) fn stable_topic() -> String {
    format!("{RUN}-kept")
}

pub(super) fn group_name(index: usize) -> String {
    format!("{RUN}-group-{index}")
}

pub(super) fn name(index: usize) -> String {
    format!("{RUN}-name-{index}")
}
