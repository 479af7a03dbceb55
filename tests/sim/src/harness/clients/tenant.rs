//! A tenant owns one topic name. It repeatedly creates the topic, runs clients on it and deletes
//! it.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};

use super::admin::Admin;
use super::committer;
use super::consumer::Consumer;
use super::group::Group;
use super::member::MemberSlot;
use super::operator;
use super::producer::Producer;
use super::topic::Topic;
use crate::harness::context::ClientContext;
use crate::harness::link::pause;
use crate::history::{Durability, Event, GroupEvent};
use crate::rng::Rng;

/// The workload of a tenant.
#[derive(Clone, Debug)]
pub(crate) struct TenantPlan {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) producers: u64,
    pub(crate) consumers: u64,
    pub(crate) groups: u64,
    /// The time until a topic is deleted. `None` keeps it until the end of the run.
    pub(crate) topic_lifetime_ms: Option<u64>,
    pub(crate) durability: Durability,
}

/// Runs a tenant until the run finishes.
pub(crate) async fn run(context: Rc<ClientContext>, plan: TenantPlan, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    while !context.is_finishing() {
        let Some(topic) = create(&mut admin, &plan).await else {
            break;
        };
        let users = use_topic(&context, &plan, &topic, &mut rng).await;
        if !topic.is_doomed() {
            break;
        }
        delete(&mut admin, &topic).await;
        users.join_all().await;
        pause(&mut rng, 0, 30).await;
    }
    context.end();
}

async fn create(admin: &mut Admin, plan: &TenantPlan) -> Option<Rc<Topic>> {
    let durability = match plan.durability {
        Durability::Group => "group",
        Durability::Os => "os",
    };
    let mut configs = vec![("durability", durability), ("segment.bytes", "1048576")];
    configs.extend(match (plan.durability, plan.partitions) {
        (Durability::Os, 2) => Some(("flush.ms", "400")),
        (Durability::Os, 3) => Some(("flush.messages", "20")),
        _ => None,
    });
    let id = admin
        .create_topic(&plan.name, plan.partitions, &configs)
        .await?;
    admin.context.record_event(Event::TopicCreated {
        topic: id,
        partitions: plan.partitions,
        durability: plan.durability,
    });
    let topic = Topic::new(&plan.name, id, plan.partitions, plan.durability);
    Some(Rc::new(topic))
}

/// Runs clients on a topic until it is due for deletion or the run finishes. Returns the tasks of
/// the clients, which may still be running.
async fn use_topic(
    context: &Rc<ClientContext>,
    plan: &TenantPlan,
    topic: &Rc<Topic>,
    rng: &mut Rng,
) -> TaskGroup {
    let users = TaskGroup::new();
    for _ in 0..plan.producers {
        let producer = Producer::new(context, topic, rng.fork());
        users.spawn(Queue::Latency, producer.run());
    }
    for _ in 0..plan.consumers {
        let consumer = Consumer::new(context, topic, rng.fork());
        users.spawn(Queue::Latency, consumer.run());
    }
    for _ in 0..plan.groups {
        let group = run_group(Rc::clone(context), Rc::clone(topic), rng.fork());
        users.spawn(Queue::Latency, group);
    }
    let operating = Admin::new(context, rng.fork());
    let operating = operator::run(operating, Rc::clone(topic));
    let operating = runtime::spawn(Queue::Latency, operating);
    let mut left_ms = plan.topic_lifetime_ms.unwrap_or(u64::MAX);
    while left_ms > 0 && !context.is_finishing() {
        let step_ms = left_ms.min(20);
        runtime::sleep(Duration::from_millis(step_ms)).await;
        left_ms -= step_ms;
    }
    let is_over = context.is_finishing();
    if !is_over {
        // From here on, clients expect errors for this topic.
        context.record_event(Event::TopicDeletionRequested { topic: topic.id });
        topic.doom();
    }
    // Wait for the operator, because a topic has only one admin request in flight.
    operating.await;
    if is_over || rng.percent(50) {
        // Otherwise the deletion races with the running clients.
        users.join_all().await;
    }
    users
}

async fn delete(admin: &mut Admin, topic: &Topic) {
    admin.delete_topic(&topic.name).await;
    admin
        .context
        .record_event(Event::TopicDeleted { topic: topic.id });
}

/// The time that a group may take to stabilize beyond its timeouts. It covers slow responses, retry
/// backoffs and the initial rebalance delay.
const SLACK: Duration = Duration::from_millis(500);

/// The longest wait for a group to stabilize.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The interval between checks of whether a group is stable.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs the clients of one group, either members or simple committers, until the run finishes or
/// the topic is deleted.
pub(crate) async fn run_group(context: Rc<ClientContext>, topic: Rc<Topic>, mut rng: Rng) {
    let group = context.open_group(|number| Group::new(number, &topic, &mut rng));
    let users = TaskGroup::new();
    if rng.percent(20) {
        for _ in 0..rng.between(1, 2) {
            let committing = committer::run(Rc::clone(&context), Rc::clone(&group), rng.fork());
            users.spawn(Queue::Latency, committing);
        }
    } else {
        let slots = rng.pick(&[1, 2, 2, 3, 4]);
        group.open_slots(slots);
        for number in 0..slots {
            let slot = MemberSlot::new(&context, &group, number, rng.fork());
            users.spawn(Queue::Latency, slot.run());
        }
        watch(&context, &group).await;
    }
    users.join_all().await;
}

/// Waits for the run to finish, then records how long the group takes to stabilize.
async fn watch(context: &ClientContext, group: &Group) {
    while !context.is_finishing() && !group.is_over() {
        runtime::sleep(10 * POLL_INTERVAL).await;
    }
    let began = runtime::now();
    let watched = runtime::timeout(WATCH_TIMEOUT, async {
        while !group.is_stable() && !group.is_over() {
            runtime::sleep(POLL_INTERVAL).await;
        }
    });
    let settled = watched.await;
    if !group.topic.is_doomed() {
        let took = runtime::now().since(began);
        // A vanished member's session must expire, and a rebalance waits for slow members. Allow
        // both twice, because the last member may join in the middle of a rebalance.
        let allowed = 2 * (group.session + group.rebalance) + SLACK;
        let took = settled.map_or(WATCH_TIMEOUT, |()| took);
        context.record_group_event(group, GroupEvent::Settled { took, allowed });
    }
    group.end();
}
