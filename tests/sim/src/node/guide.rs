//! Background clients of a cluster run: one tracks the partition's leader, and one reassigns the
//! partition.

use std::cell::Cell;
use std::rc::Rc;

use wire::messages::metadata;

use super::context::ClientContext;
use super::link::{Link, pause};
use crate::rng::Rng;

/// The only topic of a cluster run. It has one partition.
pub(super) const TOPIC: &str = "t";

/// The most recently observed state of the cluster.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The number of active brokers.
    pub(super) brokers: Cell<usize>,
    /// The leader's index in the list of brokers.
    pub(super) leader: Cell<Option<usize>>,
    leader_epoch: Cell<i32>,
    /// The size of the ISR.
    pub(super) in_sync: Cell<usize>,
}

/// Polls every broker for metadata forever, and points the other clients at the leader.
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
    // A lagging broker reports a previous leader.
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
