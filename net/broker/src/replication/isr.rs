//! The requests that replicas send to the controller and to other brokers: ISR proposals, log ends,
//! offline logs and leadership checks.

use std::rc::Rc;
use std::sync::Arc;

use runtime::Queue;
use types::TopicPartition;

use super::replicas::Replicas;
use crate::controller::{BrokerLifecycle, with_lifecycle};
use crate::partition::Role;
use crate::shard::{Shard, run_on};

/// Starts replication on a shard, including the tasks that send ISR proposals and log ends to the
/// controller. Does nothing outside a cluster.
pub(crate) fn start_replication(shard: &Shard) {
    let Some(dialer) = shard.dialer() else {
        return;
    };
    let all = shard.service::<Replicas>();
    all.start(Rc::clone(dialer));
    let (replicas, mesh) = (Rc::clone(&all), shard.mesh.clone());
    shard.tasks.spawn(Queue::Latency, async move {
        loop {
            let proposals = replicas.proposals().await;
            // If this fails, the leaders repeat their proposals.
            with_lifecycle(&mesh, |it| async move { it.propose(proposals).await }).await;
        }
    });
    let (replicas, mesh) = (Rc::clone(&all), shard.mesh.clone());
    shard.tasks.spawn(Queue::Background, async move {
        loop {
            let ends = replicas.log_ends().await;
            // Log ends are reported repeatedly until the partitions have leaders.
            with_lifecycle(&mesh, |it| async move { it.report_log_ends(ends).await }).await;
        }
    });
}

/// Confirms that this node still leads a partition, checking with other nodes if it has other
/// replicas.
pub(crate) async fn still_leads(shard: &Shard, partition: TopicPartition) -> bool {
    let Some(leadership_check) = shard.service::<Replicas>().leadership_check(partition) else {
        let partition = shard.partition(partition);
        return partition.is_some_and(|it| !it.is_replicated() && it.role() != Role::Follower);
    };
    let confirmed = with_lifecycle(&shard.mesh, move |lifecycle| async move {
        lifecycle
            .confirm_leadership(partition, &leadership_check)
            .await
    });
    confirmed.await == Some(true)
}

/// Marks the offline partitions of this shard as offline on every shard, and reports them to the
/// controller.
pub(crate) fn announce_offline(shard: &Shard) -> impl Future<Output = ()> + use<> {
    let offline = shard.partitions().into_iter().filter(|it| !it.is_online());
    let offline: Arc<[TopicPartition]> = offline.map(|it| it.id()).collect();
    let (mesh, router) = (shard.mesh.clone(), shard.router);
    async move {
        if offline.is_empty() {
            return;
        }
        for peer in router.all() {
            let offline = Arc::clone(&offline);
            let pending = run_on(&mesh, peer, Queue::Latency, |shard| async move {
                shard.mark_offline(&offline);
                report_offline(&shard, &offline);
            });
            // A shard that has stopped serves no clients.
            let _result = pending.await.await;
        }
    }
}

/// Reports offline logs to the controller, so that other brokers take over their partitions.
fn report_offline(shard: &Shard, partitions: &[TopicPartition]) {
    let Some(broker) = shard.try_service::<BrokerLifecycle>() else {
        return;
    };
    let image = shard.image();
    let logs = partitions.iter().filter_map(|&id| {
        let replica = image.partition(id)?.replica(shard.node())?;
        Some(replica.incarnation.0.cast_signed())
    });
    let logs = logs.collect();
    // Finding the controller may take a while.
    shard.tasks.spawn(Queue::Latency, async move {
        broker.take_offline(logs).await;
    });
}
