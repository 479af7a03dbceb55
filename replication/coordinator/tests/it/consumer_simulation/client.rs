//! A simulated consumer of either protocol. It waits for at most one response.

use std::collections::BTreeMap;

use coordinator::record::Partitions;
use coordinator::{
    Blob, Catalog, Claim, ConsumerHeartbeat, GroupError, Heartbeat, InstanceId, Join, Joined,
    MemberId, MemberUpdate, Protocol, Request, RequestId, Response, Subscriber, Sync,
};
use rng::Rng;
use types::{Principal, TopicPartition};

use super::topics::{NAMES, Topics, number, string};
use crate::consumer::beat;
use crate::support::{group, leave, member, modern_join, subscription};

pub(super) const HEARTBEAT_MS: u64 = 300;
pub(super) const SESSION_MS: i32 = 6_000;
const REBALANCE_MS: i32 = 5_000;
pub(super) const USERS: [&str; 2] = ["alice", "bob"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Consumer,
    /// Uses the consumer protocol, but gives up nothing until it is removed from the group.
    Stuck,
    /// A classic member that gives up everything before it joins.
    Eager,
    Cooperative,
}

#[derive(Debug)]
enum Step {
    Join,
    Sync(Joined),
    Heartbeat,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) kind: Kind,
    pub(super) id: MemberId,
    instance: Option<InstanceId>,
    pub(super) epoch: i32,
    pub(super) topics: Vec<&'static str>,
    /// The topics in the last JoinGroup request. The subscription can change while that waits.
    joined_topics: Vec<&'static str>,
    pub(super) uses_pattern: bool,
    /// Whether the next heartbeat drops all topics, to which the one after it subscribes again.
    pub(super) pauses: bool,
    subscriber: Subscriber,
    /// The partitions that the client is reading.
    pub(super) owned: Partitions,
    /// Partitions that the client has given up, each with the epoch at which it owned them.
    pub(super) lost: Vec<(TopicPartition, i32)>,
    assigned: Partitions,
    /// What the coordinator has been told that the client owns. `None` forces a full request.
    reported: Option<Partitions>,
    step: Step,
    pub(super) in_flight: Option<RequestId>,
    pub(super) next_at: u64,
}

impl Client {
    pub(super) fn new(rng: &mut Rng, kind: Kind, instance: Option<InstanceId>) -> Self {
        let mut client = Self {
            kind,
            id: MemberId::default(),
            instance,
            epoch: 0,
            topics: Vec::new(),
            joined_topics: Vec::new(),
            uses_pattern: false,
            pauses: false,
            subscriber: Subscriber {
                principal: Principal::user(rng.choose(&USERS)),
                ..beat("", 0).subscriber
            },
            owned: Partitions::new(),
            lost: Vec::new(),
            assigned: Partitions::new(),
            reported: None,
            step: Step::Join,
            in_flight: None,
            next_at: 0,
        };
        if !client.is_classic() {
            client.id = member(&format!("{:x}", rng.bits()));
        }
        client.subscribe(rng);
        client
    }

    pub(super) fn is_classic(&self) -> bool {
        matches!(self.kind, Kind::Eager | Kind::Cooperative)
    }

    pub(super) fn subscribe(&mut self, rng: &mut Rng) {
        self.uses_pattern = !self.is_classic() && rng.percent(50);
        self.topics = NAMES.into_iter().filter(|_| rng.percent(75)).collect();
        if self.uses_pattern {
            self.topics = vec!["a1", "a2"];
        }
        self.reported = None;
        self.step = Step::Join;
    }

    /// Returns whether the client should read a topic. Only patterns depend on permissions.
    pub(super) fn wants(&self, name: &str, topics: &Topics) -> bool {
        self.topics.contains(&name)
            && (!self.uses_pattern || topics.may_describe(&self.subscriber, name))
    }

    /// Returns whether the coordinator has confirmed the client's present subscription.
    pub(super) fn is_confirmed(&self) -> bool {
        self.reported.is_some() && self.in_flight.is_none()
    }

    /// Returns a heartbeat that changes nothing.
    pub(super) fn plain_heartbeat(&self) -> Request {
        if self.is_classic() {
            let (group, claim) = (group(), self.claim());
            return Request::Heartbeat(Heartbeat { group, claim });
        }
        Request::ConsumerHeartbeat(Box::new(self.beat(self.epoch)))
    }

    fn beat(&self, epoch: i32) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            instance: self.instance.clone(),
            subscriber: self.subscriber.clone(),
            ..beat(self.id.as_str(), epoch)
        }
    }

    /// A classic leader rejoins when it sees that topics have changed.
    pub(super) fn rejoin(&mut self) {
        self.step = Step::Join;
    }

    pub(super) fn claim(&self) -> Claim {
        Claim {
            member: self.id.clone(),
            instance: self.instance.clone(),
            generation: self.epoch,
        }
    }

    pub(super) fn leave(&self) -> Request {
        if self.is_classic() {
            return leave(&[(self.id.as_str(), None)]);
        }
        let epoch = if self.instance.is_some() { -2 } else { -1 };
        Request::ConsumerHeartbeat(Box::new(self.beat(epoch)))
    }

    pub(super) fn request(&mut self, rng: &mut Rng, topics: &Topics) -> Request {
        if !self.is_classic() {
            return Request::ConsumerHeartbeat(Box::new(self.heartbeat(rng)));
        }
        let (group, claim) = (group(), self.claim());
        match &self.step {
            Step::Heartbeat => Request::Heartbeat(Heartbeat { group, claim }),
            Step::Sync(joined) => Request::Sync(Sync {
                group,
                claim,
                protocol_type: joined.protocol_type.clone(),
                protocol: joined.protocol.clone(),
                assignments: assign(joined, topics),
            }),
            Step::Join => {
                if self.kind == Kind::Eager {
                    self.owned.clear();
                }
                self.joined_topics.clone_from(&self.topics);
                let mut metadata = subscription(&self.topics).to_vec();
                metadata[1] = 1;
                topics.encode(&self.owned, &mut metadata);
                Request::Join(Box::new(Join {
                    member: claim.member,
                    instance: claim.instance,
                    session_timeout_ms: SESSION_MS,
                    rebalance_timeout_ms: REBALANCE_MS,
                    protocols: vec![Protocol {
                        name: "any".parse().unwrap(),
                        metadata: metadata.into(),
                    }],
                    random: rng.bytes(),
                    ..modern_join("classic")
                }))
            }
        }
    }

    fn heartbeat(&mut self, rng: &mut Rng) -> ConsumerHeartbeat {
        if self.kind != Kind::Stuck && rng.percent(70) {
            let revoked = self.owned.difference(&self.assigned);
            self.lost.extend(revoked.map(|it| (*it, self.epoch)));
            self.owned.clone_from(&self.assigned);
        }
        let mut beat = self.beat(self.epoch);
        if self.reported.is_none() {
            let names = self.topics.iter().filter(|_| !self.uses_pattern);
            beat.topics = Some(names.map(|it| it.parse().unwrap()).collect());
            beat.pattern = Some(if self.uses_pattern { r"a\d" } else { "" }.parse().unwrap());
            beat.rebalance_timeout_ms = Some(REBALANCE_MS);
        }
        if self.reported.as_ref() != Some(&self.owned) {
            self.reported = Some(self.owned.clone());
            beat.owned = Some(self.owned.clone());
        }
        if std::mem::take(&mut self.pauses) {
            (beat.topics, beat.pattern) = (Some([].into()), "".parse().ok());
            self.reported = None;
        }
        beat
    }

    /// Handles a response, and returns the time until the next request.
    pub(super) fn receive(&mut self, response: Response, topics: &Topics) -> u64 {
        match response {
            Response::ConsumerHeartbeat(Ok(update)) => return self.update(update),
            Response::Heartbeat(Ok(())) => return HEARTBEAT_MS,
            Response::Join(Ok(joined)) => {
                (self.id, self.epoch) = (joined.member.clone(), joined.generation);
                self.step = Step::Sync(joined);
            }
            Response::Sync(Ok(synced)) => {
                let assigned = topics.decode(&mut synced.assignment.get(2..).unwrap_or_default());
                let has_revoked = !self.owned.is_subset(&assigned);
                self.owned = assigned;
                if has_revoked || self.joined_topics != self.topics {
                    self.step = Step::Join;
                } else if matches!(self.step, Step::Sync(_)) {
                    self.step = Step::Heartbeat;
                }
            }
            Response::Join(Err(failed)) if failed.error == GroupError::MemberIdRequired => {
                self.id = failed.member;
            }
            Response::Join(Err(failed)) => self.fail(failed.error),
            Response::ConsumerHeartbeat(Err(error))
            | Response::Heartbeat(Err(error))
            | Response::Sync(Err(error)) => self.fail(error),
            other => panic!("{other:?}"),
        }
        0
    }

    fn update(&mut self, update: MemberUpdate) -> u64 {
        assert!(update.epoch >= self.epoch, "a member's epoch has fallen");
        self.epoch = update.epoch;
        if let Some(assigned) = update.assignment {
            self.owned.extend(&assigned);
            // A new assignment is acknowledged, even if the client owns the same as before.
            if assigned != self.assigned && assigned == self.owned && self.reported.is_some() {
                self.reported = self.reported.take().filter(|it| *it != assigned);
            }
            self.assigned = assigned;
        }
        u64::try_from(update.interval.as_millis()).unwrap()
    }

    pub(super) fn fail(&mut self, error: GroupError) {
        self.reported = None;
        match error {
            GroupError::NotAvailable
            | GroupError::TimedOut
            | GroupError::NotCoordinator
            | GroupError::UnreleasedInstance => {
                if matches!(self.step, Step::Sync(_)) {
                    self.step = Step::Join;
                }
            }
            GroupError::RebalanceInProgress => self.step = Step::Join,
            GroupError::UnknownMember
            | GroupError::IllegalGeneration
            | GroupError::GroupNotFound
            | GroupError::FencedInstance => {
                assert!(
                    self.kind != Kind::Consumer,
                    "a well-behaved member got {error:?}"
                );
                (self.epoch, self.step) = (0, Step::Join);
                self.owned.clear();
                self.assigned.clear();
                if self.kind == Kind::Stuck {
                    self.kind = Kind::Consumer;
                } else if error != GroupError::IllegalGeneration {
                    self.id = MemberId::default();
                }
            }
            _ => panic!("{error:?} for {self:?}"),
        }
    }
}

/// Computes a classic leader's assignments. A partition stays with the member that owns it, and is
/// withheld for one generation if that member no longer subscribes to it.
fn assign(joined: &Joined, topics: &Topics) -> Vec<(MemberId, Blob)> {
    let mut subscribers: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for (index, member) in joined.members.iter().enumerate() {
        let bytes = &mut &member.metadata[2..];
        for _ in 0..number(bytes, 4) {
            for partition in topics.partitions(string(bytes)) {
                subscribers.entry(partition).or_default().push(index);
            }
        }
        number(bytes, 4);
        owners.extend(topics.decode(bytes).into_iter().map(|it| (it, index)));
    }
    let mut assigned = vec![Partitions::new(); joined.members.len()];
    for (partition, members) in subscribers {
        let next = members[partition.partition.index() % members.len()];
        let owner = owners.get(&partition).copied().unwrap_or(next);
        if members.contains(&owner) {
            assigned[owner].insert(partition);
        }
    }
    let encode = |partitions: &Partitions| {
        let mut bytes = vec![0, 0];
        topics.encode(partitions, &mut bytes);
        bytes.extend([0xff; 4]);
        Blob::from(bytes)
    };
    let ids = joined.members.iter().map(|it| it.member.clone());
    ids.zip(assigned.iter().map(encode)).collect()
}
