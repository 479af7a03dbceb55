//! Checks that no leader epoch has two leaders, in any history of the metadata.

use std::collections::{BTreeMap, BTreeSet};

use controller::Image;
use types::{LeaderEpoch, NodeId, TopicId};

use super::state::State;

#[derive(Default)]
pub(super) struct Epochs {
    /// The leader of each epoch of a partition, and the nodes that have seen it lead.
    leaders: BTreeMap<(TopicId, usize, LeaderEpoch), (NodeId, BTreeSet<NodeId>)>,
    /// The revision of each node's metadata when it last ran.
    pub(super) revisions: BTreeMap<NodeId, u64>,
}

impl Epochs {
    pub(super) fn check(&mut self, state: &State, node: NodeId, image: &Image) {
        if self.revisions.insert(node, image.revision()) == Some(image.revision()) {
            return;
        }
        for topic in image.topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let (Some(leader), epoch) = (partition.leader, partition.leader_epoch) else {
                    continue;
                };
                let known = self.leaders.entry((topic.id, index, epoch));
                let (first, witnesses) = known.or_insert((leader, BTreeSet::new()));
                witnesses.insert(node);
                if *first != leader {
                    let what = format!(
                        "{}-{index} is led by {first} and by {leader} in epoch {epoch}",
                        topic.name
                    );
                    state.violate("leader epochs", what);
                }
            }
        }
    }

    /// Forgets what only a node that has lost its disk had seen.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.revisions.remove(&node);
        self.leaders.retain(|_, (_, witnesses)| {
            witnesses.remove(&node);
            !witnesses.is_empty()
        });
    }
}
