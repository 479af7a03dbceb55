//! Reassigns the partition.

use std::rc::Rc;

use wire::messages::{alter_partition_reassignments as reassign, elect_leaders};

use super::admin::Admin;
use super::context::ClientContext;
use super::guide::TOPIC;
use super::link::pause;
use crate::rng::Rng;

/// Keeps reassigning the partition to at least `fewest` brokers, cancelling reassignments and
/// electing preferred leaders, regardless of faults. Runs until its host is killed.
pub(super) async fn run(context: Rc<ClientContext>, fewest: usize, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    loop {
        pause(&mut rng, 1, 800).await;
        let mut replicas = all(&context);
        let first = rng.index(replicas.len());
        replicas.rotate_left(first);
        replicas.truncate(fewest + rng.index(replicas.len() + 1 - fewest));
        move_to(&mut admin, Some(replicas)).await;
        if rng.percent(20) {
            move_to(&mut admin, None).await;
        }
        if rng.percent(50) {
            admin.ask(&elect_leaders::Request::default()).await;
        }
    }
}

/// Reassigns the partition to all brokers.
pub(super) async fn restore(mut admin: Admin) {
    let replicas = all(&admin.context);
    while !move_to(&mut admin, Some(replicas.clone())).await {
        pause(&mut admin.rng, 10, 50).await;
    }
}

fn all(context: &ClientContext) -> Vec<i32> {
    (1..).take(context.brokers.len()).collect()
}

/// Starts a reassignment, or cancels one if `replicas` is `None`. Returns whether the cluster
/// accepted the request.
async fn move_to(admin: &mut Admin, replicas: Option<Vec<i32>>) -> bool {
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
    let response = admin.ask(&request).await;
    let mut results = response.responses.iter().flat_map(|it| &it.partitions);
    results.next().is_some_and(|it| it.error_code == 0)
}
