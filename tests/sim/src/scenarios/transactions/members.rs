//! A group whose members use either protocol, so that it is converted in both directions.
//!
//! A member that was expired may believe for a while that it still owns a partition. What must hold
//! is that it can no longer commit once the partition has been given to another member. In some runs
//! the members copy the inputs of their partitions in transactions, each with its own producer
//! (KIP-447), and the audit checks that every input is copied once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use types::{ErrorCode, Monotonic, TopicId};
use wire::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription, TopicPartitions};
use wire::messages::{
    consumer_group_heartbeat as consumer, heartbeat, join_group, offset_commit, sync_group,
};

use super::caller::{Caller, GROUP_TIMEOUT_LATENCIES, Target, name};
use super::clients::Client;
use super::copier::{self, Input};
use super::ledger::Source;
use super::producer::Producer;
use super::topics::{SHARED, partition_count};
use crate::harness::context::error_name;
use crate::harness::link::pause;

pub(crate) const SLOTS: usize = 3;

/// The group's number, which no copier has.
const GROUP: u32 = 9;
const COORDINATOR: Target = Target::Group(GROUP);

/// The last versions of JoinGroup that needs no member ID, and of OffsetCommit with topic names.
const JOIN_VERSION: i16 = 3;
const COMMIT_VERSION: i16 = 9;

/// The errors after which a member gives up its partitions and joins again.
const REJOIN: [ErrorCode; 5] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::FencedMemberEpoch,
    ErrorCode::IllegalGeneration,
    ErrorCode::RebalanceInProgress,
    ErrorCode::StaleMemberEpoch,
];

/// Returns the session and rebalance timeout for links with this latency.
pub(crate) fn group_timeout_ms(latency: Duration) -> i32 {
    let timeout = Duration::from_millis(600) + GROUP_TIMEOUT_LATENCIES * latency;
    i32::try_from(timeout.as_millis()).expect("latencies are short")
}

/// The assignments that the members received. Events are ordered by time, because epochs restart
/// when an empty group changes its protocol.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    /// The start of the latest request that gave each partition to a member, and that member.
    grants: RefCell<BTreeMap<i32, (Monotonic, String)>>,
    /// The partitions of each slot's member, with the time at which it learned of them.
    owned: RefCell<[BTreeMap<i32, Monotonic>; SLOTS]>,
    is_settled: Cell<bool>,
}

impl Ownership {
    /// Records an assignment, with the start and the end of its request.
    fn assign(&self, (slot, member): (usize, &str), [asked, told]: [Monotonic; 2], all: &[i32]) {
        let owned = &mut self.owned.borrow_mut()[slot];
        owned.retain(|partition, _| all.contains(partition));
        for &partition in all {
            if let Entry::Vacant(new) = owned.entry(partition) {
                new.insert(told);
                let mut grants = self.grants.borrow_mut();
                if grants.get(&partition).is_none_or(|last| last.0 < asked) {
                    grants.insert(partition, (asked, member.to_owned()));
                }
            }
        }
    }

    fn of(&self, slot: usize) -> Vec<i32> {
        self.owned.borrow()[slot].keys().copied().collect()
    }

    fn release(&self, slot: usize) {
        self.owned.borrow_mut()[slot].clear();
    }

    /// Returns the member, if any, that got a slot's partition later than the slot's member.
    fn successor(&self, slot: usize, partition: i32) -> Option<String> {
        let told = *self.owned.borrow()[slot].get(&partition)?;
        let (asked, member) = self.grants.borrow().get(&partition).cloned()?;
        (asked > told).then_some(member)
    }

    /// Returns whether each member has exactly one partition, now or at an earlier call.
    fn has_settled(&self) -> bool {
        let mut owned: Vec<Vec<i32>> = (0..SLOTS).map(|slot| self.of(slot)).collect();
        owned.sort();
        let is_settled = owned
            .into_iter()
            .eq((0..partition_count(SHARED)).map(|it| vec![it]));
        self.is_settled.update(|was| was || is_settled);
        self.is_settled.get()
    }
}

/// Fills a slot with one member after the other, until the run finishes and the group has settled.
/// With a producer, the members commit in transactions.
pub(crate) async fn run(
    mut caller: Caller,
    producer: Option<Producer>,
    ownership: Rc<Ownership>,
    slot: usize,
    topic: TopicId,
) {
    let mut processor = producer.map(|producer| Processor {
        producer,
        is_initialized: false,
        positions: BTreeMap::new(),
    });
    for life in 0_u32.. {
        let mut member = Member {
            caller: &mut caller,
            processor: processor.as_mut(),
            ownership: &ownership,
            slot,
            id: String::new(),
            epoch: 0,
        };
        let ended = if member.caller.rng.percent(55) {
            member.id = format!("member-{slot}-{life}");
            Box::pin(member.run_consumer(topic)).await
        } else {
            Box::pin(member.run_classic()).await
        };
        if member.is_over() {
            return;
        }
        // As in Kafka, this is how an expired member learns that its group is classic again.
        let converted = (member.epoch != 0).then_some(ErrorCode::GroupIdNotFound);
        ownership.release(slot);
        if let Err((api, code)) = ended
            && !REJOIN.iter().chain(&converted).any(|it| it.code() == code)
        {
            caller.violation(&format!("{api} in slot {slot}: {}", error_name(code)));
        }
        pause(&mut caller.rng, 0, 400).await;
    }
}

/// An API and its error code.
type Refused = (&'static str, i16);

/// The transactional part of a slot's application.
struct Processor {
    producer: Producer,
    is_initialized: bool,
    /// The position in each partition, with the time at which the member got that partition.
    positions: BTreeMap<i32, (Monotonic, u32)>,
}

impl Processor {
    /// Copies some inputs of a partition that was assigned at this time.
    async fn process(
        &mut self,
        partition: i32,
        assigned: Monotonic,
        member: (&str, i32),
    ) -> Option<()> {
        if !self.is_initialized {
            let clients = [Client::Java3, Client::Java4, Client::Librdkafka];
            let client = self.producer.caller.rng.pick(&clients);
            self.producer.restart(client).await.ok()?;
            self.is_initialized = true;
        }
        let source = Source {
            group: GROUP,
            partition: (SHARED, partition),
        };
        let position = match self.positions.remove(&partition) {
            Some((since, position)) if since == assigned => position,
            _ => self.producer.caller.try_position(source).await?,
        };
        let membership = Some((member.0.to_owned(), member.1));
        let input = Input {
            source,
            position,
            membership,
        };
        let next = copier::transact(&mut self.producer, input).await;
        self.is_initialized = next.is_some();
        self.positions.insert(partition, (assigned, next?));
        Some(())
    }
}

struct Member<'a> {
    caller: &'a mut Caller,
    processor: Option<&'a mut Processor>,
    ownership: &'a Ownership,
    slot: usize,
    id: String,
    /// The member epoch, or the generation in the classic protocol.
    epoch: i32,
}

impl Member<'_> {
    fn is_over(&self) -> bool {
        self.caller.is_finishing() && self.ownership.has_settled()
    }

    async fn run_consumer(&mut self, topic_id: TopicId) -> Result<(), Refused> {
        let assignor = self.caller.rng.pick(&["uniform", "range"]);
        loop {
            let (asked, partitions) = (runtime::now(), self.ownership.of(self.slot));
            let owned = (self.epoch > 0).then_some(consumer::TopicPartitions {
                topic_id,
                partitions,
            });
            let mut request = consumer::Request {
                group_id: name(GROUP),
                member_id: self.id.clone(),
                member_epoch: self.epoch,
                rebalance_timeout_ms: group_timeout_ms(self.caller.state.latency.get()),
                subscribed_topic_names: Some(vec![SHARED.to_owned()]),
                server_assignor: Some(assignor.to_owned()),
                topic_partitions: Some(owned.into_iter().collect()),
                ..Default::default()
            };
            let response = self
                .caller
                .insist(COORDINATOR, (&request, i16::MAX), |it| it.error_code);
            let response = response
                .await
                .map_err(|code| ("ConsumerGroupHeartbeat", code))?;
            self.epoch = response.member_epoch;
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter();
                self.assign(asked, topics.flat_map(|it| it.partitions));
            }
            if self.work().await {
                continue;
            }
            if !self.is_over() && self.caller.rng.percent(70) {
                self.ownership.release(self.slot);
                request.member_epoch = -1;
                let left = self
                    .caller
                    .insist(COORDINATOR, (&request, i16::MAX), |it| it.error_code);
                left.await
                    .map_err(|code| ("ConsumerGroupHeartbeat", code))?;
            }
            return Ok(());
        }
    }

    async fn run_classic(&mut self) -> Result<(), Refused> {
        loop {
            match Box::pin(self.run_generation()).await {
                Err((_, code))
                    if code == ErrorCode::RebalanceInProgress.code() && !self.is_over() =>
                {
                    self.ownership.release(self.slot);
                }
                ended => return ended,
            }
        }
    }

    async fn run_generation(&mut self) -> Result<(), Refused> {
        let asked = runtime::now();
        let subscription = Subscription {
            topics: vec![SHARED.to_owned()],
            ..Default::default()
        };
        let request = join_group::Request {
            group_id: name(GROUP),
            session_timeout_ms: group_timeout_ms(self.caller.state.latency.get()),
            rebalance_timeout_ms: group_timeout_ms(self.caller.state.latency.get()),
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![join_group::Protocol {
                name: "roundrobin".to_owned(),
                metadata: subscription.encode(0).expect("the name is short"),
            }],
            ..Default::default()
        };
        let joined = self
            .caller
            .insist(COORDINATOR, (&request, JOIN_VERSION), |it| it.error_code);
        let joined = joined.await.map_err(|code| ("JoinGroup", code))?;
        (self.id, self.epoch) = (joined.member_id, joined.generation_id);
        let request = sync_group::Request {
            group_id: name(GROUP),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            assignments: round_robin(&joined.members),
            ..Default::default()
        };
        let synced = self
            .caller
            .insist(COORDINATOR, (&request, JOIN_VERSION), |it| it.error_code);
        let synced = synced.await.map_err(|code| ("SyncGroup", code))?;
        let topics = Assignment::decode(&synced.assignment)
            .unwrap_or_default()
            .assigned_partitions;
        self.assign(asked, topics.into_iter().flat_map(|it| it.partitions));
        let request = heartbeat::Request {
            group_id: name(GROUP),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            ..Default::default()
        };
        while self.work().await {
            let beat = self
                .caller
                .insist(COORDINATOR, (&request, i16::MAX), |it| it.error_code);
            beat.await.map_err(|code| ("Heartbeat", code))?;
        }
        Ok(())
    }

    fn assign(&self, asked: Monotonic, partitions: impl Iterator<Item = i32>) {
        let partitions: Vec<i32> = partitions.collect();
        self.ownership
            .assign((self.slot, &self.id), [asked, runtime::now()], &partitions);
    }

    /// Passes the time until the next heartbeat, sometimes beyond the session timeout, and commits.
    /// Returns whether the member stays.
    async fn work(&mut self) -> bool {
        let is_finishing = self.caller.is_finishing();
        let stalls = !is_finishing && self.caller.rng.percent(3);
        let stall_ms =
            u64::from(group_timeout_ms(self.caller.state.latency.get()).unsigned_abs()) * 5 / 2;
        pause(
            &mut self.caller.rng,
            20,
            if stalls { stall_ms } else { 150 },
        )
        .await;
        let owned = self.ownership.of(self.slot);
        if !owned.is_empty() {
            let partition = self.caller.rng.pick(&owned);
            let assigned = self.ownership.owned.borrow()[self.slot][&partition];
            match &mut self.processor {
                Some(_) if is_finishing => {}
                Some(processor) => {
                    Box::pin(processor.process(partition, assigned, (&self.id, self.epoch))).await;
                }
                None => self.commit(partition).await,
            }
        }
        if is_finishing {
            !self.is_over()
        } else {
            self.caller.rng.percent(92)
        }
    }

    async fn commit(&mut self, partition_index: i32) {
        let successor = self.ownership.successor(self.slot, partition_index);
        let request = offset_commit::Request {
            group_id: name(GROUP),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            topics: vec![offset_commit::Topic {
                name: SHARED.to_owned(),
                partitions: vec![offset_commit::Partition {
                    partition_index,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code_of = |it: &offset_commit::Response| it.topics[0].partitions[0].error_code;
        let committed = self
            .caller
            .insist(COORDINATOR, (&request, COMMIT_VERSION), code_of);
        if let (Ok(_), Some(successor)) = (committed.await, successor) {
            let id = &self.id;
            let what = format!("{id} committed partition {partition_index} of {successor}");
            self.caller.violation(&what);
        }
    }
}

fn round_robin(members: &[join_group::Member]) -> Vec<sync_group::Assignment> {
    let assign = |(first, member): (i32, &join_group::Member)| {
        let assigned_partitions = vec![TopicPartitions {
            topic: SHARED.to_owned(),
            partitions: (first..partition_count(SHARED))
                .step_by(members.len())
                .collect(),
        }];
        let assignment = Assignment {
            assigned_partitions,
            user_data: None,
        };
        sync_group::Assignment {
            member_id: member.member_id.clone(),
            assignment: assignment.encode(0).expect("the name is short"),
        }
    };
    (0..).zip(members).map(assign).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_request_supersedes_an_owner() {
        let at = |ms| Monotonic::default().after(Duration::from_millis(ms));
        let ownership = Ownership::default();
        ownership.assign((0, "a"), [1, 3].map(at), &[0, 1]);
        ownership.assign((1, "b"), [4, 5].map(at), &[1]);
        ownership.assign((2, "c"), [2, 6].map(at), &[0]);
        ownership.assign((0, "a"), [7, 8].map(at), &[0, 1]);
        assert_eq!(ownership.successor(0, 1).as_deref(), Some("b"));
        assert_eq!(
            (ownership.successor(0, 0), ownership.successor(1, 1)),
            (None, None)
        );
        assert!(!ownership.has_settled());
    }
}
