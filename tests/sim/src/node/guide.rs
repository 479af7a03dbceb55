//! Who knows which broker of a cluster leads: the other clients ask where it sends them.

use std::cell::Cell;
use std::rc::Rc;

use wire::messages::metadata;

use super::context::ClientContext;
use super::link::{Link, pause};
use crate::rng::Rng;

/// The one topic of a cluster's life; it has one partition.
pub(super) const TOPIC: &str = "t";

/// What was seen of the cluster last.
#[derive(Debug, Default)]
pub(super) struct View {
    /// How many brokers are active.
    pub(super) brokers: Cell<usize>,
    /// Who leads the partition, by its place in the list of brokers.
    pub(super) leader: Cell<Option<usize>>,
    leader_epoch: Cell<i32>,
    /// How many replicas are in sync.
    pub(super) in_sync: Cell<usize>,
}

/// Looks for the leader again and again, for ever.
pub(super) async fn look(context: Rc<ClientContext>, view: Rc<View>, mut rng: Rng) {
    let addresses = &context.brokers;
    let mut links: Vec<Option<Link>> = addresses.iter().map(|_| None).collect();
    loop {
        for (index, &address) in addresses.iter().enumerate() {
            if links[index].is_none() {
                let version_max = i16::MAX;
                links[index] = Link::dial_at(&context, address, version_max).await.ok();
            }
            let Some(link) = &mut links[index] else {
                continue;
            };
            let request = client::metadata::request(Some(&[TOPIC]), false);
            match link.call(&context, &request).await {
                Ok(response) => take(&context, &view, &response),
                Err(_) => links[index] = None,
            }
        }
        pause(&mut rng, 5, 20).await;
    }
}

fn take(context: &ClientContext, view: &View, response: &metadata::Response) {
    view.brokers.set(response.brokers.len());
    let topic = response.topics.first();
    let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
        return;
    };
    // A broker that is behind tells of an earlier leader.
    if partition.leader_epoch < view.leader_epoch.get() {
        return;
    }
    view.leader_epoch.set(partition.leader_epoch);
    view.in_sync.set(partition.isr_nodes.len());
    let leader = usize::try_from(partition.leader_id - 1).ok();
    view.leader.set(leader);
    if let Some(address) = leader.and_then(|leader| context.brokers.get(leader)) {
        context.address.set(*address);
    }
}
