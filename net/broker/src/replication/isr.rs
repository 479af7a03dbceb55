//! Requests about partition leadership and the ISR, from the replicas of a shard to the controller and other brokers.

use std::rc::Rc;

use runtime::Queue;
use types::{ShardId, TopicPartition};

use super::replicas::Replicas;
use crate::controller::BrokerLifecycle;
use crate::partition::Role;
use crate::shard::{Shard, ShardRequest, ShardResponse};

/// Starts replication on a shard of a cluster, with the tasks that send ISR proposals and log ends to the controller.
pub(crate) fn start_replication(shard: &Shard) {
    let Some(dialer) = shard.dialer() else {
        return;
    };
    let all = shard.service::<Replicas>();
    all.start(Rc::clone(dialer));
    let (replicas, mesh) = (Rc::clone(&all), shard.mesh.clone());
    shard.tasks.spawn(Queue::Latency, async move {
        loop {
            let propose = ShardRequest::Propose(replicas.proposals().await);
            // They are proposed again until something comes of it.
            let _gone = mesh.call(ShardId(0), propose).await.await;
        }
    });
    let (replicas, mesh) = (Rc::clone(&all), shard.mesh.clone());
    shard.tasks.spawn(Queue::Background, async move {
        loop {
            let tell = ShardRequest::TellLogEnds(replicas.log_ends().await);
            // They are told again until there is a leader.
            let _gone = mesh.call(ShardId(0), tell).await.await;
        }
    });
}

/// Makes sure that this shard leads a partition, whatever other nodes have done meanwhile.
pub(crate) async fn still_leads(shard: &Shard, partition: TopicPartition) -> bool {
    let Some(rivals) = shard.service::<Replicas>().rivals(partition) else {
        let partition = shard.partition(partition);
        return partition.is_some_and(|it| !it.has_others() && it.role() != Role::Follower);
    };
    let rule_out = ShardRequest::RuleOut(partition, rivals);
    let answered = shard.mesh.call(ShardId(0), rule_out).await.await;
    matches!(answered, Ok(ShardResponse::Leads(true)))
}

/// Has other brokers take over partitions whose logs are out of service here.
pub(crate) fn report_offline(shard: &Shard, partitions: &[TopicPartition]) {
    let Some(broker) = shard.try_service::<BrokerLifecycle>() else {
        return;
    };
    let image = shard.image();
    let logs = partitions.iter().filter_map(|&id| {
        let replica = image.partition(id)?.replica(shard.node())?;
        Some(replica.incarnation.0.cast_signed())
    });
    let logs = logs.collect();
    // The controller may have to be looked for.
    shard.tasks.spawn(Queue::Latency, async move {
        broker.take_offline(logs).await;
    });
}
