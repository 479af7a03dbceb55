//! The clients of one group: members, who come and go, or simple committers.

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

/// What a group may take to settle beyond its timeouts: answers that are slow, pauses before a request
/// is made again, the wait for the first members.
const SLACK: Duration = Duration::from_millis(500);

/// How long a group that does not settle is watched.
const WATCH_MAX: Duration = Duration::from_secs(20);

/// How often it is looked at whether a group has settled.
const WATCH_STEP: Duration = Duration::from_millis(2);

/// Uses a group until the life ends or the topic goes.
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

/// Waits for the end, and until the group has settled.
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
        // Whoever vanished has its session, and a rebalance waits for who is slow; twice, since the
        // last member may come in the middle of that.
        let allowed = 2 * (group.session + group.rebalance) + SLACK;
        let took = settled.map_or(WATCH_MAX, |()| took);
        context.note_group(group, GroupEvent::Settled { took, allowed });
    }
    group.end();
}
