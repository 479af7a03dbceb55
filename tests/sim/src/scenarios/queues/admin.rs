//! Configures a share group, watches its start offsets, and resets and deletes it.
//!
//! It is also the group's only member. Brokers do not check that a worker is one, so the sessions of
//! the workers go on through every reset.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource};
use config::dead_letters::{COPY_RECORD, OWNER, TOPIC_NAME};
use types::{ErrorCode, TopicId};
use wire::messages::{
    alter_share_group_offsets as alter, delete_groups, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe, share_group_heartbeat,
};

use super::group::Group;
use super::jobs::Jobs;
use crate::harness::context::{error_name, is_transient};
use crate::harness::link::pause;
use crate::scenarios::transactions::caller::{Caller, Target};
use crate::scenarios::transactions::periods::Cause;
use crate::scenarios::transactions::topics::{self, JOB_TOPICS, Partition};

pub(super) const EPOCH_JOIN: i32 = 0;
pub(super) const EPOCH_LEAVE: i32 = -1;

/// The time in which the member must get its partitions in a healthy cluster.
const ASSIGNMENT_TIME_MAX: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, Debug)]
enum Change {
    Reset(Partition, i64),
    DeleteOffsets(&'static str),
    DeleteGroup,
}

pub(super) struct Admin {
    group: Rc<Group>,
    caller: Caller,
    member: u32,
    epoch: i32,
    /// The latest assignment that the member has received.
    assigned: BTreeSet<(TopicId, i32)>,
    /// The start offsets in the latest description.
    starts: BTreeMap<Partition, i64>,
}

impl Admin {
    pub(super) fn new(group: &Rc<Group>, caller: Caller) -> Self {
        Self {
            group: Rc::clone(group),
            caller,
            member: group.new_member(),
            epoch: EPOCH_JOIN,
            assigned: BTreeSet::new(),
            starts: BTreeMap::new(),
        }
    }

    /// Creates the group, once every node has its configs.
    pub(super) async fn create(&mut self) {
        let group = Rc::clone(&self.group);
        self.caller.trace(format_args!("{:?}", group.choices));
        for &topic in &group.choices.topics {
            while !group.topic_ids.borrow().contains_key(topic) {
                let found = self.caller.describe_topic(topic).await;
                (group.topic_ids.borrow_mut()).extend(found.map(|it| (topic, it.topic_id)));
                pause(&mut self.caller.rng, 0, 10).await;
            }
        }
        Box::pin(self.configure()).await;
        self.join().await;
        self.begin_eras(Change::DeleteGroup);
    }

    async fn configure(&mut self) {
        let choices = &self.group.choices;
        let limit = choices.delivery_limit.to_string();
        let letters = choices.dead_letters;
        let configs = [
            ("share.delivery.count.limit", &*limit, true),
            (
                "share.auto.offset.reset",
                choices.reset,
                !choices.starts_at_latest,
            ),
            (
                "share.isolation.level",
                "read_committed",
                choices.is_read_committed,
            ),
            (
                "share.partition.max.record.locks",
                "100",
                choices.has_few_locks,
            ),
            (
                TOPIC_NAME,
                letters.map_or("", |it| it.topic),
                letters.is_some(),
            ),
            // As in a copy of another cluster's configs, the topic need not exist yet.
            (OWNER, "", letters.is_some()),
            (
                COPY_RECORD,
                "true",
                letters.is_some_and(|it| it.copies_records),
            ),
        ];
        let changes = configs.iter().filter(|it| it.2).map(|it| ConfigChange {
            name: it.0.to_owned(),
            value: Some(it.1.to_owned()),
        });
        let changes: Vec<ConfigChange> = changes.collect();
        let resource = ConfigResource::Group(self.group.name());
        let alter = admin::alter_configs(&resource, &changes);
        let describe = admin::describe_configs(&[resource], Some(&[configs[0].0]));
        for node in self.caller.all_nodes() {
            loop {
                let described = (self.caller).call_once(Target::Node(node), &describe, i16::MAX);
                let results = described.await.map_or_default(admin::configs);
                let mut found = results.into_iter().filter_map(|it| it.1.ok()).flatten();
                if found.any(|it| it.value.as_ref() == Some(&limit)) {
                    break;
                }
                self.caller.call_any(&alter).await;
                pause(&mut self.caller.rng, 5, 50).await;
            }
        }
    }

    /// Works until the run finishes.
    pub(super) async fn run(mut self) {
        while !self.caller.is_finishing() {
            Box::pin(self.heartbeat(self.epoch)).await;
            Box::pin(self.describe()).await;
            if self.caller.rng.percent(self.group.choices.change_percent) {
                Box::pin(self.change()).await;
            }
            pause(&mut self.caller.rng, 100, 500).await;
        }
        Box::pin(self.await_assignment()).await;
    }

    /// Checks that the member gets all partitions without joining again.
    async fn await_assignment(&mut self) {
        let deadline = runtime::now().after(ASSIGNMENT_TIME_MAX);
        while let Some(partition) = self.unassigned() {
            if runtime::now() > deadline {
                let what = format!("its member never gets {partition:?}");
                return self.group.violation(&self.caller, &what);
            }
            Box::pin(self.heartbeat(self.epoch)).await;
            pause(&mut self.caller.rng, 50, 200).await;
        }
    }

    fn unassigned(&self) -> Option<Partition> {
        let ids = self.group.topic_ids.borrow();
        let mut all = self.group.jobs.keys().copied();
        all.find(|it| !self.assigned.contains(&(ids[it.0], it.1)))
    }

    fn coordinator(&self) -> Target {
        Target::Group(self.group.choices.number)
    }

    async fn join(&mut self) {
        while Box::pin(self.heartbeat(EPOCH_JOIN)).await.is_none() {
            pause(&mut self.caller.rng, 5, 100).await;
        }
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Option<()> {
        let topics = self.group.choices.topics.iter().map(|&it| it.to_owned());
        let request = share_group_heartbeat::Request {
            group_id: self.group.name(),
            member_id: format!("member-{}", self.member),
            member_epoch,
            subscribed_topic_names: (member_epoch == EPOCH_JOIN).then(|| topics.collect()),
            ..Default::default()
        };
        let response = (self.caller).call_once(self.coordinator(), &request, i16::MAX);
        let response = response.await.ok();
        let expired = [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch];
        let code = response.as_ref().map(|it| it.error_code);
        let succeeded = self.check("a heartbeat", code, &expired);
        // After any other failure, a client repeats its heartbeat with the same epoch.
        if expired.iter().any(|it| Some(it.code()) == code) {
            self.epoch = EPOCH_JOIN;
        }
        let response = response.filter(|_| succeeded)?;
        self.epoch = response.member_epoch.max(EPOCH_JOIN);
        if let Some(assignment) = response.assignment {
            self.assigned.clear();
            for topic in assignment.topic_partitions {
                let ids = topic.partitions.iter().map(|&it| (topic.topic_id, it));
                self.assigned.extend(ids);
                self.note_assigned(topic.topic_id, &topic.partitions);
            }
        }
        Some(())
    }

    /// Only the feeder numbers its records in the order in which it sends them.
    fn note_assigned(&self, id: TopicId, indexes: &[i32]) {
        let ids = self.group.topic_ids.borrow();
        let Some(topic) = JOB_TOPICS.into_iter().find(|it| ids.get(it) == Some(&id)) else {
            return;
        };
        let next = self.group.fed.records.borrow().len();
        for &index in indexes {
            self.group.with_jobs((topic, index), |it| it.assigned(next));
        }
    }

    /// Returns the partitions that may have a lag.
    pub(super) async fn describe(&mut self) -> Vec<Partition> {
        let groups = vec![describe::Group {
            group_id: self.group.name(),
            topics: None,
        }];
        let (request, sent) = (describe::Request { groups }, runtime::now());
        let response = (self.caller).call_once(self.coordinator(), &request, i16::MAX);
        let found = response.await.ok().and_then(|mut it| it.groups.pop());
        self.check("a description", found.as_ref().map(|it| it.error_code), &[]);
        let mut lagging: Vec<Partition> = self.group.jobs.keys().copied().collect();
        // During a fault, the response may be from a deposed coordinator.
        let found = found.filter(|_| self.group.moment().is_calm_since(sent));
        for topic in found.iter().flat_map(|it| &it.topics) {
            for it in topic.partitions.iter().filter(|it| it.start_offset >= 0) {
                let key = (&*topic.topic_name, it.partition_index);
                let Some((&partition, jobs)) = self.group.jobs.iter().find(|it| *it.0 == key)
                else {
                    continue;
                };
                self.starts.insert(partition, it.start_offset);
                lagging.retain(|other| *other != partition || it.lag != 0);
                if let Err(what) = jobs.borrow_mut().describe(it.start_offset) {
                    (self.group).violation(&self.caller, &format!("in {partition:?}, {what}"));
                }
            }
        }
        lagging
    }

    async fn change(&mut self) -> Option<()> {
        let (all, rng): (Vec<_>, _) = (self.group.jobs.keys().collect(), &mut self.caller.rng);
        let partition = *(!all.is_empty()).then(|| rng.pick(&all))?;
        let start = self.starts.get(&partition).copied().unwrap_or(0);
        let change = rng.pick(&[
            Change::Reset(partition, 0),
            Change::Reset(partition, (start - 3).max(0)),
            Change::Reset(partition, start + 10),
            Change::DeleteOffsets(partition.0),
            Change::DeleteGroup,
        ]);
        let number = self.group.choices.number;
        (self.caller).trace(format_args!("group {number} begins {change:?}"));
        for partition in self.changed_by(change) {
            self.group.with_jobs(partition, Jobs::end_era);
            (self.group.promised.borrow_mut()).retain(|it| it.0 != partition);
        }
        self.group.changed_at.set(None);
        // Otherwise the group becomes empty when the member expires.
        if self.caller.rng.percent(80) {
            Box::pin(self.heartbeat(EPOCH_LEAVE)).await;
        }
        Box::pin(self.complete(change)).await;
        self.member = self.group.new_member();
        self.join().await;
        if !matches!(change, Change::Reset(..)) {
            // A leader remembers for a moment that the group was not subscribed.
            pause(&mut self.caller.rng, 400, 400).await;
        }
        (self.caller).trace(format_args!("group {number} has had {change:?}"));
        self.begin_eras(change);
        self.group.changed_at.set(Some(runtime::now()));
        Some(())
    }

    fn changed_by(&self, change: Change) -> Vec<Partition> {
        match change {
            Change::Reset(partition, _) => vec![partition],
            Change::DeleteOffsets(topic) => topics::partitions(topic).collect(),
            Change::DeleteGroup => self.group.partitions(),
        }
    }

    fn begin_eras(&self, change: Change) {
        let first = match change {
            Change::Reset(_, offset) => Some(offset),
            _ => (!self.group.choices.starts_at_latest).then_some(0),
        };
        for partition in self.changed_by(change) {
            (self.group).with_jobs(partition, |it| it.begin_era(first, runtime::now()));
        }
    }

    /// Repeats a change until it has succeeded, and no earlier attempt can take effect later.
    async fn complete(&mut self, change: Change) {
        let (mut has_stray, shared) = (false, Rc::clone(&self.group.shared));
        loop {
            let sent = runtime::now();
            let code = Box::pin(self.attempt(change)).await;
            has_stray |= code.is_none();
            let may_be_passed =
                has_stray && shared.faults.borrow().was_active(Cause::Failure, sent);
            if self.check("a change", code, &[ErrorCode::NonEmptyGroup]) && !may_be_passed {
                return;
            }
            pause(&mut self.caller.rng, 20, 300).await;
        }
    }

    /// Returns the error code. Deleting what is already gone counts as a success.
    async fn attempt(&mut self, change: Change) -> Option<i16> {
        let (group_id, target) = (self.group.name(), self.coordinator());
        let caller = &mut self.caller;
        match change {
            Change::Reset((topic, partition_index), start_offset) => {
                let topics = vec![alter::Topic {
                    topic_name: topic.to_owned(),
                    partitions: vec![alter::Partition {
                        partition_index,
                        start_offset,
                    }],
                    ..Default::default()
                }];
                let request = alter::Request { group_id, topics };
                let response = caller.call_once(target, &request, i16::MAX).await.ok()?;
                let mut results = response.responses.iter().flat_map(|it| &it.partitions);
                let result = results.next();
                Some(result.map_or(response.error_code, |it| it.error_code))
            }
            Change::DeleteOffsets(topic) => {
                let topic_name = topic.to_owned();
                let topics = vec![delete::Topic { topic_name }];
                let request = delete::Request { group_id, topics };
                let response = caller.call_once(target, &request, i16::MAX).await.ok()?;
                Some(response.error_code)
            }
            Change::DeleteGroup => {
                let groups_names = vec![group_id];
                let request = delete_groups::Request { groups_names };
                let response = caller.call_once(target, &request, i16::MAX).await.ok()?;
                let code = response.results.first()?.error_code;
                let is_gone = code == ErrorCode::GroupIdNotFound.code();
                Some(if is_gone { 0 } else { code })
            }
        }
    }

    /// Returns whether a request has succeeded. An error must be transient or `expected`.
    fn check(&mut self, what: &str, code: Option<i16>, expected: &[ErrorCode]) -> bool {
        let is_expected = |it| it == 0 || expected.iter().any(|other| other.code() == it);
        if !code.is_some_and(is_expected) {
            self.caller.forget(self.coordinator());
        }
        if let Some(code) = code.filter(|&it| !is_expected(it) && !is_transient(it)) {
            let what = format!("{what} got {}", error_name(code));
            self.group.violation(&self.caller, &what);
        }
        code == Some(0)
    }
}
