//! Share groups that read the watched partition of the source, and must get exactly its committed
//! records. Queues runs check their locks and delivery counts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use client::admin::{self, ConfigResource};
use mirror::Side;
use runtime::sim::{Crash, NodeHandle};
use types::{ByteCount, ErrorCode, NodeId};
use wire::messages::share_acknowledge::{ACCEPT, AcknowledgementBatch, RELEASE};
use wire::messages::{fetch, share_fetch, share_group_heartbeat};

use super::features::Feature;
use super::run::{Combined, EVIDENCE, watched};
use crate::checkers::{Checked, fail};
use crate::harness::caller::Route;
use crate::harness::driver::Driver;
use crate::harness::link::pause;
use crate::scenarios::mirror::audit::visible;
use crate::scenarios::mirror::caller::Caller;
use crate::scenarios::mirror::logs::{self, Content};
use crate::scenarios::mirror::plan::PLAIN;
use crate::scenarios::mirror::run::Run;

/// A pool of this size has room for a session, but for no partition.
const FULL_POOL_SIZE: ByteCount = ByteCount::kib(8);

const SESSION_FETCHES_MAX: i32 = 8;

pub(super) struct Queue {
    group: Rc<Group>,
    worker: NodeHandle,
}

impl Queue {
    /// Keeps the worker from acknowledging the job at an offset.
    pub(super) fn withhold(&self, offset: Option<i64>) {
        self.group.withheld.set(offset);
    }
}

#[derive(Default)]
struct Group {
    name: &'static str,
    /// The number of fetches that have returned without an error.
    fetches: Cell<u32>,
    withheld: Cell<Option<i64>>,
    /// The highest offset whose acknowledgement has succeeded.
    acknowledged: Cell<Option<i64>>,
    /// By offset.
    accepted: RefCell<BTreeMap<i64, Content>>,
}

impl Combined {
    /// Starts a group whose name is its `share.auto.offset.reset`.
    pub(super) fn start_queue(&mut self, name: &'static str) -> Checked<Queue> {
        let resource = ConfigResource::Group(name.to_owned());
        for (key, value) in [
            ("share.auto.offset.reset", name),
            ("share.isolation.level", "read_committed"),
            // Lost responses count as attempts, but never reach this limit.
            ("share.delivery.count.limit", "25"),
        ] {
            self.alter(Side::Source, &resource, key, Some(value))?;
        }
        self.heal(Side::Source)?;
        let group = Rc::new(Group {
            name,
            ..Group::default()
        });
        let caller = self.caller(Side::Source);
        let worker = self.spawn(Rc::clone(&group).work(caller));
        Ok(Queue { group, worker })
    }

    /// Lets a group start at the end while the pool is full. It must get the jobs that follow.
    pub(super) fn fill_share_pool(&mut self) -> Checked {
        let usual = self
            .cluster(Side::Source)
            .node(NodeId(1))
            .config()
            .share
            .memory_max;
        self.restart_with_pool(FULL_POOL_SIZE)?;
        let queue = self.start_queue("latest")?;
        self.expect("a full pool refuses every share fetch", |_| {
            queue.group.fetches.get() >= 3
        })?;
        let first = self.write(&watched())?;
        self.add_fault_or_move(Side::Source)?;
        self.restart_with_pool(usual)?;
        self.audit_queue(&queue, first)
    }

    /// Writes jobs until the group has stored its progress up to the first, and returns its offset.
    pub(super) fn finish_job(&mut self, queue: &Queue, checker: &'static str) -> Checked<i64> {
        let key = watched();
        let first = self.write(&key)?;
        let deadline = self.simulation().now().after(Run::PATIENCE);
        while queue.group.acknowledged.get() < Some(first) {
            if self.simulation().now() > deadline {
                let log = self.state.source.log(&key).expect("the partition exists");
                // A transaction that never ends rightly holds back the group.
                if self.state.ledger.borrow().bounds(log).last_stable <= first {
                    break;
                }
                return fail(
                    checker,
                    format!("no job from offset {first} on is delivered"),
                );
            }
            self.wait(300, 600)?;
            self.write(&key)?;
        }
        Ok(first)
    }

    fn restart_with_pool(&self, size: ByteCount) -> Checked {
        self.reconfigure(Side::Source, |it| it.share.memory_max = size);
        self.cluster(Side::Source).crash_all(Crash::Process);
        self.heal(Side::Source)
    }

    /// Checks the jobs from `first` on, and the group's start in the target. Then deletes the
    /// group, whose unfinished jobs would prevent a promotion.
    pub(super) fn audit_queue(&mut self, queue: &Queue, first: i64) -> Checked {
        let Group { name, accepted, .. } = &*queue.group;
        let contents = self.read_replica(Side::Source, &watched(), None)?;
        let offsets = first..contents.last_stable.max(first);
        let jobs = visible(&contents, offsets.clone(), false);
        let missing = || {
            jobs.values()
                .find(|it| !accepted.borrow().contains_key(&it.0))
        };
        if !self.until(Run::PATIENCE, |_| missing().is_none())? {
            return fail(
                EVIDENCE,
                format!(
                    "share group {name} never gets {:?} of {offsets:?}",
                    missing()
                ),
            );
        }
        for (&offset, &content) in accepted.borrow().range(offsets) {
            if jobs.get(&offset) != Some(&(offset, content)) {
                let found = contents.entries.get(&offset);
                return fail(
                    EVIDENCE,
                    format!("share group {name} got {content:?} for {found:?}"),
                );
            }
        }
        if self.features.has(Feature::Mirroring) {
            self.await_start(name, &watched())?;
        }
        self.simulation().crash(&queue.worker, Crash::Process);
        let gone = [0, ErrorCode::GroupIdNotFound.code()];
        self.insist(Side::Source, &admin::delete_group(name), |it| {
            it.results.iter().all(|it| gone.contains(&it.error_code))
        })
    }
}

impl Group {
    /// Has one session after another, until its host is killed.
    async fn work(self: Rc<Self>, mut caller: Caller) {
        for member in 0..u32::MAX {
            Box::pin(self.session(&mut caller, format!("worker-{member}"))).await;
            caller.disconnect();
            pause(&mut caller.rng, 50, 300).await;
        }
    }

    async fn session(&self, caller: &mut Caller, member: String) -> Option<()> {
        let join = share_group_heartbeat::Request {
            group_id: self.name.to_owned(),
            // A second member would get only some of the partitions.
            member_id: "member".to_owned(),
            subscribed_topic_names: Some(vec![PLAIN.to_owned()]),
            ..Default::default()
        };
        let route = Route::Group(self.name.to_owned());
        let joined = caller.call_route(route, (&join, i16::MAX), |it| it.error_code == 0);
        let assigned = joined.await?.assignment?.topic_partitions;
        let key = watched();
        (assigned.first()?.partitions.contains(&key.1)).then_some(())?;
        let mut acknowledgements: Vec<AcknowledgementBatch> = Vec::new();
        for share_session_epoch in 0..SESSION_FETCHES_MAX {
            let last = acknowledgements.last().map(|it| it.last_offset);
            let request = share_fetch::Request {
                group_id: Some(self.name.to_owned()),
                member_id: Some(member.clone()),
                share_session_epoch,
                max_wait_ms: 500,
                min_bytes: 1,
                max_records: 100,
                batch_size: 100,
                topics: vec![share_fetch::Topic {
                    topic_id: caller.site().topic_id(PLAIN)?,
                    partitions: vec![share_fetch::Partition {
                        partition_index: key.1,
                        acknowledgement_batches: std::mem::take(&mut acknowledgements),
                    }],
                }],
                ..Default::default()
            };
            let response = caller.call_leader(&key, &request, i16::MAX).await;
            let topics = response.filter(|it| it.error_code == 0)?.responses;
            for partition in topics.into_iter().flat_map(|it| it.partitions) {
                (partition.error_code == 0).then_some(())?;
                if partition.acknowledge_error_code == 0 {
                    self.acknowledged.update(|it| it.max(last));
                }
                let verdict = caller.rng.pick(&[ACCEPT, ACCEPT, ACCEPT, RELEASE]);
                acknowledgements = self.process(partition, verdict);
            }
            self.fetches.update(|count| count + 1);
        }
        Some(())
    }

    fn process(
        &self,
        response: share_fetch::PartitionResponse,
        verdict: i8,
    ) -> Vec<AcknowledgementBatch> {
        let fetched = fetch::PartitionResponse {
            records: Some(response.records),
            ..Default::default()
        };
        let (found, _) = logs::decode(&fetched, false).expect("no damaged batch is delivered");
        let mut acknowledgements = Vec::new();
        for range in response.acquired_records {
            if verdict == ACCEPT {
                let offsets = range.first_offset..=range.last_offset;
                let jobs = found.iter().filter(|it| offsets.contains(&it.offset));
                self.accepted
                    .borrow_mut()
                    .extend(jobs.map(|it| (it.offset, it.entry.content)));
            }
            let (first, last) = (range.first_offset, range.last_offset);
            let withheld = self.withheld.get().filter(|it| (first..=last).contains(it));
            let gap = withheld.unwrap_or(last + 1);
            for (first_offset, last_offset) in [(first, gap - 1), (gap + 1, last)] {
                if first_offset <= last_offset {
                    acknowledgements.push(AcknowledgementBatch {
                        first_offset,
                        last_offset,
                        acknowledge_types: vec![verdict],
                    });
                }
            }
        }
        acknowledgements
    }
}
