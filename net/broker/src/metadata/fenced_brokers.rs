//! Keeps a broker that has just been fenced in the Metadata responses to librdkafka.
//!
//! librdkafka 2.10 and later stops connecting to a broker that Metadata omits. If that broker is its
//! cached group coordinator, `send_offsets_to_transaction` then waits for ever. While the broker is
//! listed, the failing connections make the client look the coordinator up again.

use std::cell::RefCell;
use std::collections::BTreeMap;

use config::TRANSACTIONS_TOPIC;
use server::Session;
use types::{Monotonic, NodeId};

use crate::api::is_librdkafka;
use crate::shard::Shard;

/// The brokers that this shard has seen active, each with the time at which it was then fenced.
#[derive(Default)]
pub(crate) struct FencedBrokers(RefCell<BTreeMap<NodeId, Option<Monotonic>>>);

impl FencedBrokers {
    /// Call this after each change of the brokers in the image.
    pub(crate) fn update(&self, shard: &Shard) {
        let (image, mut known) = (shard.image(), self.0.borrow_mut());
        known.retain(|node, _| image.broker(*node).is_some());
        for (node, broker) in image.brokers() {
            if !broker.is_fenced {
                known.insert(node, None);
            } else if let Some(fenced_at) = known.get_mut(&node) {
                fenced_at.get_or_insert_with(runtime::now);
            }
        }
    }

    /// Returns whether a fenced broker is listed for a client. No other client gains from that, and
    /// some send admin requests to any broker in the list.
    pub(super) fn is_listed(&self, shard: &Shard, session: &Session, node: NodeId) -> bool {
        let fenced_at = self.0.borrow().get(&node).copied().flatten();
        fenced_at.is_some_and(|it| runtime::now().since(it) < shard.config.fenced_broker_listing)
            && shard.image().topic_named(TRANSACTIONS_TOPIC).is_some()
            && is_librdkafka(session)
    }
}
