//! Broker addresses for clients, and the current leaders that accompany some errors.
//!
//! *Source*: KIP-951.

use std::collections::BTreeSet;

use controller::Image;
use controller::image::Broker;
use server::Session;
use types::{ErrorCode, NodeId, PartitionIndex};
use wire::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use wire::messages::topic::TopicRef;

use super::partitions::resolve;
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

/// The leaders that one answer names.
pub(crate) struct Leaders<'a> {
    image: &'a Image,
    named: BTreeSet<NodeId>,
}

impl<'a> Leaders<'a> {
    pub(crate) fn new(image: &'a Image) -> Self {
        Self {
            image,
            named: BTreeSet::new(),
        }
    }

    /// Returns the leader of a partition that was refused here; nothing if there is none.
    pub(crate) fn of(&mut self, topic: &TopicRef<'_>, partition: i32) -> LeaderIdAndEpoch {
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
    pub(crate) fn endpoints(self, shard: &Shard, session: &Session) -> Vec<NodeEndpoint> {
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
pub(crate) fn is_elsewhere(error_code: i16) -> bool {
    let codes = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
    codes.iter().any(|code| code.code() == error_code)
}

/// A broker's address as this client shall dial it.
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Returns where a client finds a broker: what it registered for the client's listener, or what this client
/// dialled.
pub(crate) fn address(
    shard: &Shard,
    session: &Session,
    (node, broker): (NodeId, &Broker),
) -> Address {
    let listener = shard.config.listener_at(session.local().port());
    let own = broker.endpoints.iter().find(|it| it.listener == listener);
    // While listeners are renamed node by node, others have other names.
    let any = || broker.endpoints.first().filter(|_| node != shard.node());
    match own.or_else(any) {
        Some(endpoint) => Address {
            host: endpoint.host.clone(),
            port: endpoint.port,
        },
        None => dialled_address(session),
    }
}

fn dialled_address(session: &Session) -> Address {
    Address {
        host: session.local().ip().to_canonical().to_string(),
        port: session.local().port(),
    }
}

/// Returns where a client finds this broker.
pub(crate) fn own_address(shard: &Shard, session: &Session) -> Address {
    let image = shard.image();
    let Some(broker) = image.broker(shard.node()) else {
        // An operator has removed the broker while it stood still, and it is about to register again.
        assert!(
            !is_on(Mutant::OwnRegistrationExpected),
            "a broker registers before it serves"
        );
        return dialled_address(session);
    };
    address(shard, session, (shard.node(), broker))
}
