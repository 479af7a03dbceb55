//! The clients of one group.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};

use super::committer;
use super::context::ClientContext;
use super::group::Group;
use super::member::MemberSlot;
use super::topic::Topic;
use crate::history::GroupEvent;
use crate::rng::Rng;

/// The time that a group may take to stabilize beyond its timeouts. It covers slow responses, retry
/// backoffs and the initial rebalance delay.
const SLACK: Duration = Duration::from_millis(500);

/// The longest wait for a group to stabilize.
const WATCH_MAX: Duration = Duration::from_secs(20);

/// The interval between checks of whether a group is stable.
const WATCH_STEP: Duration = Duration::from_millis(2);

/// Runs the clients of one group, either members or simple committers, until the run finishes or
/// the topic is deleted.
pub(super) async fn run(context: Rc<ClientContext>, topic: Rc<Topic>, mut rng: Rng) {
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
        runtime::sleep(10 * WATCH_STEP).await;
    }
    let began = runtime::now();
    let watched = runtime::timeout(WATCH_MAX, async {
        while !group.has_settled() && !group.is_over() {
            runtime::sleep(WATCH_STEP).await;
        }
    });
    let settled = watched.await;
    if !group.topic.is_doomed() {
        let took = runtime::now().since(began);
        // A vanished member's session must expire, and a rebalance waits for slow members. Allow
        // both twice, because the last member may join in the middle of a rebalance.
        let allowed = 2 * (group.session + group.rebalance) + SLACK;
        let took = settled.map_or(WATCH_MAX, |()| took);
        context.note_group(group, GroupEvent::Settled { took, allowed });
    }
    group.end();
}
