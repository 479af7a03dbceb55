//! Invariants that hold at every instant, checked against the state of the shards between two steps
//! of the simulation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use broker::partition::Role;
use broker::shard::Shard;
use controller::Image;
use controller::image::{self, ReplicaState};
use types::{LeaderEpoch, Monotonic, NodeId, TopicId, TopicPartition};

use super::epochs::Epochs;
use super::fleet::{Controllers, Shards};
use super::ledger::Ledger;
use super::operator::{ASSIGNED_PREFIX, VALIDATED_CONFIG, VALIDATED_PARTITIONS, VALIDATED_TOPIC};
use super::state::{Partition, State, Topic};
use crate::harness::broker::created_partition;

/// The longest time between the end of a fault and the commit of a fencing decision that the fault
/// caused.
const FENCING_DELAY_MAX: Duration = Duration::from_secs(3);

/// The latest leadership of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    topic: TopicId,
    epoch: LeaderEpoch,
    leader: NodeId,
}

impl Leadership {
    /// Returns whether clients and followers that have seen `before` accept this one.
    fn may_follow(self, before: Self) -> bool {
        self == before || self.epoch > before.epoch
    }
}

#[derive(Default)]
pub(super) struct Monitor {
    /// Keyed by topic name and partition, so that an entry outlives the deletion of its topic.
    leaderships: BTreeMap<(String, usize), Leadership>,
    topics_seen: BTreeSet<TopicId>,
    pub(super) epochs: Epochs,
    /// The latest time without a controller, from its first tick to its last.
    vacancy: Option<[Monotonic; 2]>,
    is_vacant: bool,
    /// Set during a quorum recovery or a rollback, while nodes may have diverging metadata logs.
    pub(super) is_suspended: bool,
}

impl Monitor {
    pub(super) fn check(
        &mut self,
        state: &State,
        shards: &Shards,
        controllers: &Controllers,
        now: Monotonic,
    ) {
        for (&node, of_node) in shards {
            self.epochs.check(state, node, &of_node[0].image());
        }
        let is_vacant = !controllers.values().any(|it| it.leads());
        let was_vacant = std::mem::replace(&mut self.is_vacant, is_vacant);
        if is_vacant {
            let earlier = self.vacancy.filter(|_| was_vacant);
            self.vacancy = Some([earlier.map_or(now, |it| it[0]), now]);
        }
        if self.is_suspended {
            return;
        }
        let newest = shards
            .values()
            .flatten()
            .max_by_key(|it| it.image().revision());
        if let Some(newest) = newest
            && newest.image().revision() > state.image.borrow().revision()
        {
            self.adopt(state, &newest.image(), now);
        }
        check_membership(state, controllers, now);
        for (&node, of_node) in shards {
            for shard in of_node {
                check_electable(state, shards, node, shard);
            }
        }
    }

    /// Checks a newer metadata image and makes it the run's current image.
    pub(super) fn adopt(&mut self, state: &State, image: &Image, now: Monotonic) {
        let before = state.image.replace(image.clone());
        check_fencing(state, [&before, image], self.vacancy, now);
        for topic in image.topics() {
            let earlier = before.topic(topic.id);
            for (index, partition) in topic.partitions.iter().enumerate() {
                if earlier.and_then(|it| it.partitions.get(index)) != Some(partition) {
                    state.trace(
                        now,
                        &format!("{}-{index} {}", topic.name, describe(partition)),
                    );
                    self.check_epoch(state, topic, index);
                    if partition
                        .replicas
                        .iter()
                        .any(|it| !state.plan.is_broker(it.node))
                    {
                        let what = format!(
                            "{}-{index} has a replica on a dedicated controller",
                            topic.name
                        );
                        state.violate("roles", what);
                    }
                }
            }
            check_options(state, topic, self.topics_seen.insert(topic.id));
            register(state, topic);
        }
        for topic in state.live_topics() {
            let count = image.topic(topic.id).map_or(0, |it| it.partitions.len());
            if count < topic.partitions.borrow().len() {
                let what = format!("{} has only {count} of its partitions", topic.plan.name);
                state.violate("metadata", what);
            }
        }
    }

    /// Accepts that partitions return to the leaderships that they had before a rollback.
    pub(super) fn forget_leaderships(&mut self) {
        self.leaderships.clear();
    }

    fn check_epoch(&mut self, state: &State, topic: &image::Topic, index: usize) {
        let partition = &topic.partitions[index];
        let Some(leader) = partition.leader else {
            return;
        };
        let now = Leadership {
            topic: topic.id,
            epoch: partition.leader_epoch,
            leader,
        };
        let before = self
            .leaderships
            .insert((topic.name.as_str().to_owned(), index), now);
        if let Some(before) = before.filter(|&before| !now.may_follow(before)) {
            let what = format!("{}-{index} has {now:?} after {before:?}", topic.name);
            state.violate("leader epochs", what);
        }
    }
}

pub(super) fn describe(partition: &image::Partition) -> String {
    let replica = |it: &image::Replica| {
        let moving = it.reassignment.map_or_default(|it| format!(" {it:?}"));
        format!("{}/{} {:?}{moving}", it.node, it.incarnation, it.state)
    };
    let replicas: Vec<String> = partition.replicas.iter().map(replica).collect();
    let (leader, epoch) = (partition.leader.map(|it| it.0), partition.leader_epoch);
    format!(
        "leader {leader:?} in epoch {epoch}: {}",
        replicas.join(", ")
    )
}

/// Checks that no node is fenced after it has been healthy for a long time.
fn check_fencing(
    state: &State,
    [before, after]: [&Image; 2],
    vacancy: Option<[Monotonic; 2]>,
    now: Monotonic,
) {
    for (node, broker) in after.brokers() {
        let was_fenced = before.broker(node).is_none_or(|it| it.is_fenced);
        if broker.is_fenced == was_fenced {
            continue;
        }
        state.trace(now, &format!("node {node} is fenced: {}", broker.is_fenced));
        let healthy_since = state.healthy_since.borrow().get(&node).copied();
        if broker.is_fenced && healthy_since.is_some_and(|it| is_fenced_late(it, vacancy, now)) {
            state.violate("fencing", format!("node {node} is healthy, but was fenced"));
        }
    }
}

fn is_fenced_late(
    healthy_since: Monotonic,
    vacancy: Option<[Monotonic; 2]>,
    now: Monotonic,
) -> bool {
    // A decision from the time of the fault waits for the next controller to commit it.
    let since = match vacancy {
        Some([first, last]) if first <= healthy_since => last.max(healthy_since),
        _ => healthy_since,
    };
    now.since(since) > FENCING_DELAY_MAX
}

/// Checks that every healthy node is a voter or an observer. Otherwise it would act on stale
/// metadata.
fn check_membership(state: &State, controllers: &Controllers, now: Monotonic) {
    let healthy_since = state.healthy_since.borrow();
    let healthy = healthy_since
        .iter()
        .filter(|(_, since)| now.since(**since) > FENCING_DELAY_MAX);
    let healthy: Vec<NodeId> = healthy.map(|(node, _)| *node).collect();
    let controllers = healthy.iter().filter_map(|it| controllers.get(it));
    for controller in controllers.filter(|it| it.leads()) {
        let status = controller.status();
        let is_member = |node: NodeId| {
            status
                .voters
                .iter()
                .chain(&status.observers)
                .any(|it| it.id.node() == node)
        };
        if let Some(node) = healthy.iter().find(|&&it| !is_member(it)) {
            state.violate(
                "membership",
                format!("node {node} is healthy, but is not a member of the quorum"),
            );
        }
    }
}

/// Checks that `validate_only` and explicit replica assignments were honored.
fn check_options(state: &State, topic: &image::Topic, is_new: bool) {
    let name = topic.name.as_str();
    if name == VALIDATED_TOPIC
        || i32::try_from(topic.partitions.len()) == Ok(VALIDATED_PARTITIONS)
        || topic.configs.contains_key(VALIDATED_CONFIG)
    {
        state.violate(
            "options",
            format!("a request with validate_only has changed {name}"),
        );
    }
    if is_new && let Some(requested) = name.strip_prefix(ASSIGNED_PREFIX) {
        let replicas = topic.partitions.iter().flat_map(|it| &it.replicas);
        let assigned: String = replicas.map(|it| it.node.to_string()).collect();
        if assigned != requested {
            state.violate("options", format!("{name} was created on nodes {assigned}"));
        }
    }
}

/// Gives every partition of the plan's topics a ledger and a producer.
fn register(state: &State, topic: &image::Topic) {
    let mut plans = state.plan.topics.iter();
    let Some(plan) = plans.find(|it| it.name == topic.name.as_str()) else {
        return;
    };
    let mut topics = state.topics.borrow_mut();
    let known = topics.entry(topic.id).or_insert_with(|| {
        Rc::new(Topic {
            id: topic.id,
            plan: plan.clone(),
            partitions: RefCell::default(),
            is_doomed: Rc::new(Cell::new(false)),
        })
    });
    let mut partitions = known.partitions.borrow_mut();
    for index in (0..).take(topic.partitions.len()).skip(partitions.len()) {
        let mut ledger = Ledger::new(plan.cleanup);
        for (_, below) in state
            .pending_deletions
            .borrow()
            .iter()
            .filter(|it| it.0 == plan.name)
        {
            ledger.request_deletion(*below);
        }
        let partition = Rc::new(Partition {
            name: plan.name.clone(),
            topic: topic.id,
            index,
            // One busy partition per topic is enough, and keeps the run cheap.
            pause_max_ms: if index == 0 { plan.pause_max_ms } else { 300 },
            leader_epoch: Cell::new(0),
            idle_until: Cell::new(None),
            ledger: RefCell::new(ledger),
            is_doomed: Rc::clone(&known.is_doomed),
        });
        state.unserved.borrow_mut().push(Rc::clone(&partition));
        partitions.push(partition);
    }
}

/// Checks, for each partition that a shard leads, that every electable replica has all records
/// below the high watermark.
fn check_electable(state: &State, shards: &Shards, leader: NodeId, shard: &Shard) {
    let image = shard.image();
    for partition in shard.partitions() {
        let id = partition.id();
        let Some(entry) = image
            .partition(id)
            .filter(|_| partition.role() != Role::Follower)
        else {
            continue;
        };
        let committed = partition.high_watermark().get();
        for replica in entry
            .replicas
            .iter()
            .filter(|it| it.state >= ReplicaState::Eligible)
        {
            let end = shards
                .get(&replica.node)
                .and_then(|it| log_end(it, id, &image, replica));
            if let Some(end) = end.filter(|&end| end < committed) {
                let (name, node) = (shard.topic_name(id.topic), replica.node);
                let what = format!(
                    "{name}-{}: node {node} can be elected with log end {end}, and node {leader} has committed \
                     {committed} ({})",
                    id.partition,
                    describe(entry)
                );
                state.violate("electable", what);
            }
        }
    }
}

/// Returns a replica's log end offset, or `None` if its node has newer metadata for the partition.
fn log_end(
    shards: &[Rc<Shard>],
    id: TopicPartition,
    known: &Image,
    replica: &image::Replica,
) -> Option<i64> {
    let owner = &shards[shards[0].router.owner(id).index()];
    let image = owner.image();
    if image.revision() > known.revision() && image.partition(id) != known.partition(id) {
        return None;
    }
    let partition =
        created_partition(owner, id).filter(|it| it.log().id().incarnation == replica.incarnation);
    Some(partition.map_or(0, |it| it.log().positions().end.get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_vacancy_since_the_fault_excuses_late_fencing() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        assert!(!is_fenced_late(at(2), Some([at(1), at(9)]), at(10)));
        assert!(is_fenced_late(at(2), Some([at(3), at(9)]), at(10)));
        assert!(is_fenced_late(at(2), Some([at(1), at(5)]), at(10)));
        assert!(is_fenced_late(at(2), None, at(10)));
    }

    #[test]
    fn an_epoch_belongs_to_one_leader_of_one_topic() {
        let leadership = |topic, epoch, leader| Leadership {
            topic: TopicId([topic; 16]),
            epoch: LeaderEpoch::new(epoch).unwrap(),
            leader: NodeId(leader),
        };
        let before = leadership(1, 5, 1);
        assert!(before.may_follow(before));
        assert!(leadership(2, 6, 2).may_follow(before));
        for reused in [
            leadership(1, 5, 2),
            leadership(2, 5, 1),
            leadership(2, 0, 1),
        ] {
            assert!(!reused.may_follow(before));
        }
    }
}
