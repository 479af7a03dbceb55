//! The state of the cluster as this node knows it, for the console's first page.
//!
//! It comes from local memory alone, so it is available at once and without a quorum.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;
use runtime::Queue;
use serde_json::{Value, json};
use storage::SpaceLevel;
use types::{CollectMap, Monotonic, NodeId};

use crate::controller::LocalController;
use crate::shard::Shard;

/// The interval between observations, which is the precision of the start of a problem.
const INTERVAL: Duration = Duration::from_secs(2);

/// Something whose beginning the metadata does not record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Incident {
    Fenced(NodeId),
    Fault(NodeId),
    LowDisk(PathBuf),
}

/// Remembers since when each current incident has lasted.
#[derive(Debug, Default)]
pub(super) struct Incidents(RefCell<BTreeMap<Incident, Monotonic>>);

impl Incidents {
    /// Starts observing for as long as the result is alive.
    pub(super) fn watch(shard: &Rc<Shard>) -> Rc<Self> {
        let incidents = Rc::new(Self::default());
        let (weak, watched) = (Rc::downgrade(&incidents), Rc::downgrade(shard));
        shard.tasks.spawn(Queue::Background, async move {
            loop {
                runtime::sleep(INTERVAL).await;
                let Some((incidents, shard)) = weak.upgrade().zip(watched.upgrade()) else {
                    return;
                };
                incidents.observe(&shard).await;
            }
        });
        incidents
    }

    async fn observe(&self, shard: &Shard) {
        let mut current = Vec::new();
        for path in &shard.config.data_dirs {
            // The console's script warns at the same share.
            let space = runtime::disk_space(path).await;
            if space
                .is_ok_and(|it| SpaceLevel::of(it, shard.config.disk_reserve) != SpaceLevel::Ample)
            {
                current.push(Incident::LowDisk(path.clone()));
            }
        }
        let image = shard.image();
        let fenced = image.brokers().filter(|(_, it)| it.is_fenced);
        current.extend(fenced.map(|(node, _)| Incident::Fenced(node)));
        let faults = shard.node_faults().into_iter();
        current.extend(faults.map(|it| Incident::Fault(NodeId(it.node_id))));
        let mut since = self.0.borrow_mut();
        since.retain(|incident, _| current.contains(incident));
        for incident in current {
            since.entry(incident).or_insert_with(runtime::now);
        }
    }

    fn seconds(&self, incident: &Incident) -> Option<f64> {
        let since = *self.0.borrow().get(incident)?;
        Some(runtime::now().since(since).as_secs_f64())
    }

    /// Builds the `cluster` member of `/api/live`. It has counts, but no names of topics.
    pub(super) fn document(&self, shard: &Shard, local: &LocalController) -> Value {
        let image = shard.image();
        let controller = local.driver().filter(|_| shard.is_clustered());
        let staleness = controller.as_ref().map(|it| it.quorum().staleness());
        let staleness = staleness.filter(|it| *it > shard.config.session_timeout);
        let voters = controller.iter().flat_map(|it| it.status().voters);
        let (mut offline, mut under_replicated, mut last_copy) = (0, 0, 0);
        for partition in image.topics().flat_map(|topic| &topic.partitions) {
            let replicas = partition.replicas.iter();
            let in_sync = replicas
                .filter(|it| it.state == ReplicaState::InSync)
                .count();
            if partition.leader.is_none() {
                offline += 1;
            } else if in_sync < partition.replicas.len() {
                under_replicated += 1;
                last_copy += u64::from(in_sync == 1);
            }
        }
        let faults = shard.node_faults();
        let nodes = image.brokers().map(|(node, it)| {
            let fault = faults.iter().find(|it| it.node_id == node.0).map(|it| {
                let seconds = self.seconds(&Incident::Fault(node));
                json!({ "cause": it.cause, "reason": it.reason, "seconds": seconds })
            });
            json!({
                "fault": fault,
                "id": node.0,
                "host": it.internal_endpoints.first().map(|it| &it.host),
                "fenced": it.is_fenced,
                "fenced_seconds": self.seconds(&Incident::Fenced(node)),
                "broker": !it.is_dedicated_controller(),
            })
        });
        let low_disks = shard.config.data_dirs.iter().filter_map(|path| {
            let seconds = self.seconds(&Incident::LowDisk(path.clone()))?;
            Some((path.display().to_string(), seconds))
        });
        json!({
            "stale_seconds": staleness.map(|it| it.as_secs_f64()),
            "voters": voters.map(|it| it.id.node().0).collect::<Vec<_>>(),
            "nodes": nodes.collect::<Vec<_>>(),
            "offline_partitions": offline,
            "under_replicated_partitions": under_replicated,
            "last_copy_partitions": last_copy,
            "low_disk_seconds": low_disks.collect_map(),
        })
    }
}
