//! The administrative clients of a cluster run. They track the partition's leader, reassign the
//! partition and delete its records.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use types::NodeId;
use wire::messages::{
    alter_partition_reassignments as reassign, delete_records, elect_leaders, metadata,
};

use crate::harness::clients::admin::Admin;
use crate::harness::context::ClientContext;
use crate::harness::link::{Link, pause};
use crate::rng::Rng;

/// The only topic of a cluster run. It has one partition.
pub(super) const TOPIC: &str = "t";

/// The most recently observed state of the cluster.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The number of active brokers.
    pub(super) brokers: Cell<usize>,
    pub(super) leader: Cell<Option<NodeId>>,
    leader_epoch: Cell<i32>,
    /// The size of the ISR.
    pub(super) in_sync: Cell<usize>,
}

/// Polls every broker for metadata forever, and points the other clients at the leader.
pub(super) async fn track_leader(context: Rc<ClientContext>, view: Rc<View>, mut rng: Rng) {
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
                Ok(response) => {
                    check_controller(&context, &response);
                    update_view(&context, &view, &response);
                }
                Err(_) => links[index] = None,
            }
        }
        pause(&mut rng, 5, 20).await;
    }
}

/// Kafka's admin clients can send nothing to a controller whose address they are not told.
fn check_controller(context: &ClientContext, response: &metadata::Response) {
    let controller = response.controller_id;
    let listed: Vec<_> = response.brokers.iter().map(|it| it.node_id).collect();
    if controller >= 0 && !listed.is_empty() && !listed.contains(&controller) {
        context.unexpected(format!(
            "Metadata names the controller {controller}, but lists only the brokers {listed:?}"
        ));
    }
}

fn update_view(context: &ClientContext, view: &View, response: &metadata::Response) {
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
    view.leader.set(leader.map(|_| NodeId(partition.leader_id)));
    if let Some(address) = leader.and_then(|leader| context.brokers.get(leader)) {
        context.address.set(*address);
    }
}

/// Keeps reassigning the partition to at least `fewest` brokers, cancelling reassignments and
/// electing preferred leaders, regardless of faults. Runs until its host is killed.
pub(super) async fn reassign_forever(context: Rc<ClientContext>, fewest: usize, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    loop {
        pause(&mut rng, 1, 800).await;
        let mut replicas = all_brokers(&context);
        let first = rng.index(replicas.len());
        replicas.rotate_left(first);
        replicas.truncate(fewest + rng.index(replicas.len() + 1 - fewest));
        reassign_to(&mut admin, Some(replicas)).await;
        if rng.percent(20) {
            reassign_to(&mut admin, None).await;
        }
        if rng.percent(50) {
            admin.call(&elect_leaders::Request::default()).await;
        }
    }
}

/// Reassigns the partition to all brokers.
pub(super) async fn restore_replicas(mut admin: Admin) {
    let replicas = all_brokers(&admin.context);
    while !reassign_to(&mut admin, Some(replicas.clone())).await {
        pause(&mut admin.rng, 10, 50).await;
    }
}

fn all_brokers(context: &ClientContext) -> Vec<i32> {
    (1..).take(context.brokers.len()).collect()
}

/// Starts a reassignment, or cancels one if `replicas` is `None`. Returns whether the cluster
/// accepted the request.
async fn reassign_to(admin: &mut Admin, replicas: Option<Vec<i32>>) -> bool {
    let partition = reassign::Partition {
        partition_index: 0,
        replicas,
    };
    let request = reassign::Request {
        topics: vec![reassign::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
        }],
        ..reassign::Request::default()
    };
    let response = admin.call(&request).await;
    let mut results = response.responses.iter().flat_map(|it| &it.partitions);
    results.next().is_some_and(|it| it.error_code == 0)
}

/// Deletes all records. Returns whether every live replica has done so within `timeout`.
pub(super) async fn delete_all(admin: &mut Admin, timeout: Duration) -> bool {
    let request = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset: -1,
            }],
        }],
        timeout_ms: i32::try_from(timeout.as_millis()).expect("the timeout is short"),
    };
    let response = admin.call(&request).await;
    let mut results = response.topics.iter().flat_map(|it| &it.partitions);
    results.next().is_some_and(|it| it.error_code == 0)
}
