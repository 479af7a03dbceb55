//! Makes leaders open the share-partitions that have dead letters (L5). After a restart or a leader
//! change, only the coordinator knows of them, and no worker may ever fetch again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coordinator::GroupId;
use runtime::{Queue, join_all, race};
use types::{NodeId, TopicPartition};
use wire::cluster::shares::{Resume, Resumed, SharePartition};

use super::driver::find_or_start;
use super::service::Shares;
use super::target::owner;
use crate::api::partition_id;
use crate::coordinators::CallKind;

/// The shortest pause between two rounds of calls.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// The number of share-partitions in one call.
const CALL_PARTITIONS_MAX: usize = 256;

impl Shares {
    /// Call this every few seconds. A leader that has a share-partition already ignores the call.
    pub(crate) fn resume_dead_letters(self: &Rc<Self>) {
        if self.next_resume.get().is_none_or(|it| runtime::now() < it) {
            return;
        }
        let mut by_leader: BTreeMap<NodeId, Vec<SharePartition>> = BTreeMap::new();
        for (group, id) in self.coordinators.with_dead_letters() {
            if let Some(leader) = self.shard.image().partition(id).and_then(|it| it.leader) {
                by_leader.entry(leader).or_default().push(SharePartition {
                    group: group.as_str().to_owned(),
                    topic_id: id.topic,
                    partition: id.partition.get(),
                });
            }
        }
        if by_leader.is_empty() {
            return;
        }
        self.next_resume.set(None);
        let this = Rc::clone(self);
        self.shard.tasks.spawn(Queue::Latency, async move {
            let calls = (by_leader.iter()).map(|(leader, all)| this.ask_to_resume(*leader, all));
            race(this.shard.stopping(), join_all(calls.collect())).await;
            (this.next_resume).set(Some(runtime::now().after(RESUME_INTERVAL)));
        });
    }

    async fn ask_to_resume(&self, leader: NodeId, all: &[SharePartition]) {
        for partitions in all.chunks(CALL_PARTITIONS_MAX) {
            let partitions = partitions.to_vec();
            let call = Resume { partitions };
            let response = if leader == self.shard.node() {
                Some(self.resume_here(call).await)
            } else {
                let to = (leader, CallKind::DeadLetters);
                Box::pin(self.peers.call(&self.shard, to, &[], &call)).await
            };
            let Some(Resumed { refused }) = response else {
                return;
            };
            if refused > 0 && self.warnings.is_due() {
                tracing::warn!(%leader, partitions = refused, "a leader lacks memory for share groups that have dead letters");
            }
        }
    }

    pub(super) async fn resume_here(&self, call: Resume) -> Resumed {
        let mut pending = Vec::new();
        for it in call.partitions {
            if let (Ok(group), Some(id)) =
                (it.group.parse(), partition_id(it.topic_id, it.partition))
            {
                let work = move |_, it: Rc<Self>| std::future::ready(resume(&it, &group, id));
                let owner = self.shard.router.owner(id);
                pending.push(self.sharded.run_on(owner, Queue::Latency, work).await);
            }
        }
        let mut refused = 0;
        for lacks_memory in pending {
            refused += i32::from(lacks_memory.await.unwrap_or_default());
        }
        Resumed { refused }
    }
}

/// Starts a share-partition if this shard leads it. Returns whether the pool has no room for it.
fn resume(shares: &Rc<Shares>, group: &GroupId, id: TopicPartition) -> bool {
    let memory = shares.memory.allowance(group, &owner(&shares.shard, group));
    matches!(find_or_start(shares, group, id, &memory), Ok(None))
}
