//! Broker addresses for clients, and the leader hints that accompany some errors (KIP-951).

use std::collections::BTreeSet;

use controller::Image;
use controller::image::Broker;
use server::Session;
use types::{ErrorCode, NodeId};
use wire::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use wire::messages::topic::TopicRef;

use super::partitions::{find_partition, resolve};
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

/// Collects the leaders that one response refers to.
pub(crate) struct LeaderHints<'a> {
    shard: &'a Shard,
    image: &'a Image,
    leaders: BTreeSet<NodeId>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) fn new(shard: &'a Shard, image: &'a Image) -> Self {
        Self {
            shard,
            image,
            leaders: BTreeSet::new(),
        }
    }

    /// Returns the current leader of a partition that was rejected here, or the default value if it
    /// has no leader or this node may not know it. librdkafka follows a hint instead of asking for
    /// metadata, so a stale one would keep it here.
    pub(crate) fn of(&mut self, topic: &TopicRef<'_>, partition: i32) -> LeaderIdAndEpoch {
        if self.shard.health().turns_clients_away() && !is_on(Mutant::StaleLeaderHinted) {
            return LeaderIdAndEpoch::default();
        }
        let entry = resolve(self.image, topic).and_then(|topic| find_partition(topic, partition));
        let Some((entry, leader)) = entry.ok().and_then(|(_, it)| Some((it, it.leader?))) else {
            return LeaderIdAndEpoch::default();
        };
        self.leaders.insert(leader);
        LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: entry.leader_epoch.get(),
        }
    }

    /// Returns the endpoints of all leaders returned by [`Self::of`].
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
        self.leaders.iter().copied().filter_map(endpoint).collect()
    }
}

/// Returns whether an error means that the client's view of the leader is out of date.
pub(crate) fn is_stale_leader_error(error_code: i16) -> bool {
    let codes = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
    codes.iter().any(|code| code.code() == error_code)
}

/// The address at which a particular client should connect to a broker.
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Returns the address that a broker has registered for the client's listener. Falls back to the
/// address that the client connected to.
pub(crate) fn address(
    shard: &Shard,
    session: &Session,
    (node, broker): (NodeId, &Broker),
) -> Address {
    // A dedicated controller has no listener, but executes forwarded requests.
    let listener = shard.config.listen.get(session.endpoint().index);
    let own = listener.and_then(|own| broker.endpoints.iter().find(|it| it.listener == own.name));
    // During a rolling rename of listeners, other brokers may use different names.
    let any = || broker.endpoints.first().filter(|_| node != shard.node());
    match own.or_else(any) {
        Some(endpoint) => Address {
            host: endpoint.host.clone(),
            port: endpoint.port,
        },
        None => local_address(session),
    }
}

fn local_address(session: &Session) -> Address {
    Address {
        host: session.local().ip().to_canonical().to_string(),
        port: session.local().port(),
    }
}
