//! The final audit, which reads every replica of every partition in full and searches every disk
//! for deleted data.

use std::time::Duration;

use client::admin::{self, ConfigResource};
use types::NodeId;

use super::caller::Caller;
use super::ledger::Read;
use super::operator::MIN_ISR;
use super::plan::{Cleanup, RETENTION_MS};
use super::run::{Checked, Run};
use super::state::Partition;
use crate::harness::caller::REQUEST_TIMEOUT;
use crate::harness::decay::{REPAIR, REPAIR_TIME_MAX};
use crate::harness::link::pause;

/// The number of reads without progress after which a replica counts as unreadable. They take about
/// 30 seconds.
const ATTEMPTS_MAX: u32 = 600;

impl Run {
    /// Audits a healthy cluster in which every record that was sent has been acknowledged.
    pub(super) fn audit(&mut self) -> Checked {
        self.await_repairs()?;
        self.trace("audit");
        self.operate(async |mut operator| {
            let caller = &mut operator.caller;
            for partition in caller.state.live_partitions() {
                for node in caller.state.replicas(&partition) {
                    let mut verdict = audit_replica(caller, node, &partition).await;
                    let cleanup = caller.state.topics.borrow()[&partition.topic].plan.cleanup;
                    if verdict.is_err() && cleanup == Cleanup::Compaction {
                        // A compaction between two fetches can remove a tombstone whose value the
                        // first fetch returned. A real bug fails the second audit too.
                        verdict = audit_replica(caller, node, &partition).await;
                    }
                    caller.state.report_verdict(&partition, node, verdict);
                }
            }
        })?;
        let limit = Duration::from_millis(RETENTION_MS.cast_unsigned()) + Duration::from_secs(5);
        let deadline = self.cluster.simulation.now().after(limit);
        while let Some(what) = self.deleted_data() {
            if self.cluster.simulation.now() >= deadline {
                return self.fail("deletion", what);
            }
            self.wait_until(Duration::from_millis(200), |_| false)?;
        }
        Ok(())
    }

    /// Checks that the nodes repair the batches that have gone bad under them.
    pub(super) fn await_repairs(&mut self) -> Checked {
        self.wait_until(REPAIR_TIME_MAX, |run| run.cluster.unrepaired().is_none())?;
        (self.cluster.unrepaired()).map_or(Ok(()), |what| self.fail(REPAIR, what))
    }

    /// Checks that each node reports the `min.insync.replicas` that it enforces.
    pub(super) fn audit_configs(&mut self) -> Checked {
        for (node, shards) in self.fleet.shards() {
            self.operate(async move |mut operator| {
                let caller = &mut operator.caller;
                let Some(topic) = caller.pick(&caller.state.live_topics()) else {
                    return;
                };
                let enforced = || {
                    let image = shards[0].image();
                    let topic = image.topic(topic.id)?;
                    let min_isr = image.min_insync_replicas(topic);
                    Some((
                        image.revision(),
                        min_isr.with_replicas(topic.replication_factor()),
                    ))
                };
                let before = enforced();
                let reported = reported_min_isr(caller, node, &topic.plan.name).await;
                if let (Some((_, value)), Some(reported)) =
                    (before.filter(|_| before == enforced()), reported)
                    && reported != value
                {
                    let name = &topic.plan.name;
                    let what = format!(
                        "node {node} reports {MIN_ISR}={reported} for {name}, but enforces {value}"
                    );
                    caller.state.violate("configs", what);
                }
            })?;
        }
        Ok(())
    }

    /// Describes a segment that should be gone, because it belongs to a deleted topic or a removed
    /// replica, or contains only deleted records.
    fn deleted_data(&self) -> Option<String> {
        let (image, partitions) = (self.state.image.borrow(), self.state.live_partitions());
        let topics = self.state.topics.borrow();
        for node in self.fleet.members() {
            let segments = self.segments(node, "logs");
            for (index, segment) in segments.iter().enumerate() {
                let (id, path) = (segment.log.partition, segment.path.display());
                let replica = image.partition(id).and_then(|it| it.replica(node));
                if replica.is_none_or(|it| it.incarnation != segment.log.incarnation) {
                    return Some(format!(
                        "node {node} keeps {path}, which belongs to no replica"
                    ));
                }
                let mut of_topic = partitions.iter().filter(|it| it.topic == id.topic);
                let Some(partition) = of_topic.find(|it| it.index == id.partition.get()) else {
                    continue;
                };
                let ledger = partition.ledger.borrow();
                let has_expired = topics[&id.topic].plan.cleanup == Cleanup::Retention;
                let deleted_below = if has_expired {
                    ledger.end()
                } else {
                    ledger.deleted_below()
                };
                let next = segments.get(index + 1).filter(|it| it.log == segment.log);
                let end = next.map_or_else(|| ledger.end(), |it| it.base_offset);
                if segment.base_offset < end && end <= deleted_below {
                    return Some(format!(
                        "node {node} keeps {path}, whose records are all deleted"
                    ));
                }
            }
        }
        None
    }
}

async fn audit_replica(
    caller: &mut Caller,
    node: NodeId,
    partition: &Partition,
) -> Result<(), String> {
    let mut whole = Read::default();
    for _ in 0..ATTEMPTS_MAX {
        let end = partition.ledger.borrow().end();
        while let Some(read) = caller.read(node, partition, whole.until).await {
            // The log start offset can advance during the audit, so drop the records below it.
            whole
                .records
                .retain(|(offset, _)| *offset >= read.log_start);
            whole.records.extend(&read.records);
            (whole.log_start, whole.high_watermark) = (read.log_start, read.high_watermark);
            whole.until = read.until;
            if read.until >= end {
                return partition
                    .ledger
                    .borrow_mut()
                    .audit(&whole, runtime::wall_clock().0);
            }
            if read.until == read.from {
                break;
            }
        }
        pause(&mut caller.rng, 40, 60).await;
    }
    let end = partition.ledger.borrow().end();
    Err(format!(
        "nothing can be read from offset {}, but {end} was committed",
        whole.until
    ))
}

async fn reported_min_isr(caller: &mut Caller, node: NodeId, topic: &str) -> Option<usize> {
    let request =
        admin::describe_configs(&[ConfigResource::Topic(topic.to_owned())], Some(&[MIN_ISR]));
    let response = caller.call_within(node, &request, REQUEST_TIMEOUT).await?;
    response
        .results
        .first()?
        .configs
        .first()?
        .value
        .as_ref()?
        .parse()
        .ok()
}
