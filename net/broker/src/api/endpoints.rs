//! Who leads now: told beside the errors that send a client elsewhere.
//!
//! *Source*: KIP-951.

use std::collections::BTreeSet;

use controller::Image;
use server::Session;
use types::{ErrorCode, NodeId, PartitionIndex};
use wire::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use wire::messages::topic::TopicRef;

use crate::handlers::metadata::address;
use crate::handlers::resolve::resolve;
use crate::shard::Shard;

/// The leaders that one answer names.
pub(super) struct Leaders<'a> {
    image: &'a Image,
    named: BTreeSet<NodeId>,
}

impl<'a> Leaders<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        Self {
            image,
            named: BTreeSet::new(),
        }
    }

    /// Returns the leader of a partition that was refused here; nothing if there is none.
    pub(super) fn of(&mut self, topic: &TopicRef<'_>, partition: i32) -> LeaderIdAndEpoch {
        let entry = resolve(self.image, topic).ok().and_then(|topic| {
            let index = PartitionIndex::new(partition)?;
            topic.partition(index)
        });
        let Some((entry, leader)) = entry.and_then(|entry| Some((entry, entry.leader?))) else {
            return LeaderIdAndEpoch::default();
        };
        self.named.insert(leader);
        LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: entry.leader_epoch.get(),
        }
    }

    /// Returns where the leaders are reached that were named.
    pub(super) fn endpoints(self, shard: &Shard, session: &Session) -> Vec<NodeEndpoint> {
        let endpoint = |node: NodeId| {
            let broker = self.image.broker(node)?;
            let address = address(shard, session, (node, broker));
            Some(NodeEndpoint {
                node_id: node.0,
                host: address.host,
                port: address.port.into(),
                rack: broker.rack.clone(),
            })
        };
        self.named.iter().copied().filter_map(endpoint).collect()
    }
}

/// Returns whether an error sends a client to another leader.
pub(super) fn is_elsewhere(error_code: i16) -> bool {
    let codes = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
    codes.iter().any(|code| code.code() == error_code)
}
