//! Requests that commit, fetch and delete offsets, from both members and non-members.

use wire::api::ApiKey;

use super::model::Member;
use super::state::{Generator, stable_topic};
use crate::script::ADMIN_CONNECTION;
use crate::script::RUN;
use crate::tree::{ResponseRef, Tree, body};

/// Returns an offset that is always accepted. A commit without a generation creates the group,
/// whichever member it names. If all its offsets were rejected, Kafka would remember that group
/// until a restart.
fn valid_offset() -> Tree {
    let path = "topics.0.topic_id".to_owned();
    let id = ResponseRef { step: 0, path };
    let partition = body! { partition_index: 0, committed_offset: 1 };
    body! { name: stable_topic(), topic_id: id, partitions: vec![partition] }
}

/// The identity that an OffsetCommit request claims.
struct Committer {
    connection: usize,
    group: String,
    generation: Tree,
    member: Tree,
    instance: Option<String>,
}

impl Generator {
    /// Adds a random offset request.
    pub(super) fn offset_step(&mut self) {
        match self.rng.below(8) {
            0..=2 => self.commit(),
            3..=5 => self.fetch_offsets(),
            6 => self.delete_offsets(),
            _ => {
                let index = self.rng.below(self.groups.len());
                if let Some(member) = self.any_member(index) {
                    self.commit_as(index, &member);
                }
            }
        }
    }

    /// Adds a commit with a member's correct identity.
    pub(super) fn commit_as(&mut self, index: usize, member: &Member) {
        let committer = Committer {
            connection: member.connection,
            group: self.groups[index].name.clone(),
            generation: member.generation(),
            member: member.id(),
            instance: member.instance.clone(),
        };
        self.commit_by(committer);
    }

    /// Adds a commit whose identity may be invalid in any field.
    fn commit(&mut self) {
        let index = self.rng.below(self.groups.len());
        let mut committer = Committer {
            connection: ADMIN_CONNECTION,
            group: self.groups[index].name.clone(),
            generation: Tree::Int(-1),
            member: "".into(),
            instance: None,
        };
        match self.rng.below(8) {
            0 => committer.group = self.any_group(),
            1 => committer.member = "nobody".into(),
            2 => committer.generation = self.rng.choose(&[0, 1, 9999, -2]).into(),
            3 => committer.instance = Some(format!("{RUN}-no-instance")),
            4 => {
                if let Some(member) = self.any_member(index) {
                    committer.generation = self.rng.choose(&[-1, 0, 9999]).into();
                    committer.member = member.id();
                }
            }
            5 => {
                if let Some(member) = self.any_member(index) {
                    committer.generation = member.generation();
                    committer.instance = member.instance;
                    committer.member = "nobody".into();
                }
            }
            _ => committer.group = format!("{RUN}-simple"),
        }
        self.commit_by(committer);
    }

    fn commit_by(&mut self, committer: Committer) {
        let versions = if committer.instance.is_some() {
            (7, 10)
        } else {
            (2, 10)
        };
        let creates_group = matches!(committer.generation, Tree::Int(..0));
        // ACLs can reject the valid offset too. Of the other rejected offsets, only those with
        // oversized metadata reach Kafka's coordinator.
        let mut topics = self.committed_topics(if creates_group { 4096 } else { 4097 });
        if creates_group {
            topics.push(valid_offset());
        }
        let body = body! {
            group_id: committer.group,
            generation_id_or_member_epoch: committer.generation,
            member_id: committer.member,
            group_instance_id: committer.instance,
            topics: topics,
        };
        self.send_within(committer.connection, ApiKey::OffsetCommit, versions, body);
    }

    fn committed_topics(&mut self, metadata_max: usize) -> Vec<Tree> {
        let mut topics = Vec::new();
        for (name, indexes) in self.any_topics() {
            let id = self.id_of(&name);
            let partitions = indexes
                .into_iter()
                .map(|index| self.committed_partition(index, metadata_max));
            let partitions: Vec<Tree> = partitions.collect();
            topics.push(body! { name: name, topic_id: id, partitions: partitions });
        }
        topics
    }

    fn committed_partition(&mut self, index: i32, metadata_max: usize) -> Tree {
        let offset = self.rng.choose(&[0, 1, 5, 42, 42, i64::MAX, -1, -5]);
        let epoch = self.rng.choose(&[-1, -1, 0, 3]);
        let metadata = match self.rng.below(8) {
            0 => Some("m".repeat(4096)),
            1 => Some("m".repeat(metadata_max)),
            2 => None,
            3 => Some(String::new()),
            _ => Some(format!("note {}", self.fresh())),
        };
        body! {
            partition_index: index, committed_offset: offset, committed_leader_epoch: epoch,
            committed_metadata: metadata,
        }
    }

    /// Returns a group ID, sometimes of a group that has offsets but no members.
    fn offsets_group(&mut self) -> String {
        if self.rng.once_in(4) {
            format!("{RUN}-simple")
        } else {
            self.any_group()
        }
    }

    fn fetch_offsets(&mut self) {
        let group = self.offsets_group();
        let topics = self.offsets_topics(false);
        let count = self.rng.choose(&[0, 1, 1, 2, 3]);
        let group_entry = |generator: &mut Self| {
            let (group, topics) = (generator.offsets_group(), generator.offsets_topics(true));
            let member = generator
                .rng
                .choose(&[None, None, Some("nobody"), Some("")]);
            let epoch = generator.rng.choose(&[-1, -1, 0, 1]);
            body! { group_id: group, member_id: member, member_epoch: epoch, topics: topics }
        };
        let groups: Vec<Tree> = (0..count).map(|_| group_entry(self)).collect();
        let stable = self.rng.once_in(2);
        let body =
            body! { group_id: group, topics: topics, groups: groups, require_stable: stable };
        self.send_admin(ApiKey::OffsetFetch, body);
    }

    /// Returns the topics of an OffsetFetch request, or null for all topics. Requests for multiple
    /// groups also carry topic IDs.
    fn offsets_topics(&mut self, with_ids: bool) -> Tree {
        if self.rng.once_in(3) {
            return Tree::Null;
        }
        let mut topics = Vec::new();
        for (name, partitions) in self.any_topics() {
            let id = self.id_of(&name);
            let mut topic = vec![
                ("name", name.into()),
                ("partition_indexes", partitions.into()),
            ];
            if with_ids {
                topic.push(("topic_id", id));
            }
            topics.push(Tree::Fields(topic));
        }
        Tree::List(topics)
    }

    fn delete_offsets(&mut self) {
        let group = self.offsets_group();
        let topic = |(name, indexes): (String, Vec<i32>)| {
            let partition = |index: i32| body! { partition_index: index };
            let partitions: Vec<Tree> = indexes.into_iter().map(partition).collect();
            body! { name: name, partitions: partitions }
        };
        let topics: Vec<Tree> = self.any_topics().into_iter().map(topic).collect();
        self.send_admin(
            ApiKey::OffsetDelete,
            body! { group_id: group, topics: topics },
        );
    }
}
