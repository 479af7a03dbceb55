//! The consumer group of a run.

use std::rc::Rc;

use super::run::{Checked, HEALING_MAX, Run};
use crate::history::{Durability, Event};
use crate::node::group::Group;
use crate::node::topic::Topic;
use crate::node::{committer, offsets};

impl Run<'_> {
    pub(super) fn start_group(&mut self) {
        let mut topics = self.state.live_topics().into_iter();
        let first = topics.find(|it| it.plan.name == self.state.plan.topics[0].name);
        let Some(first) = first.filter(|_| self.state.plan.has_group) else {
            return;
        };
        let topic = Rc::new(Topic::new(
            &first.plan.name,
            first.id,
            first.plan.partitions,
            Durability::Group,
        ));
        let (context, rng) = (Rc::clone(&self.state.context), &mut self.rng);
        let group = context.open_group(|number| Group::new(number, &topic, rng));
        self.spawn(|it| committer::run(context, group, it.caller.rng));
    }

    /// Dooms the group's topic, so that the group's offsets are no longer checked.
    pub(super) fn end_group(&self) {
        for group in self.state.context.groups() {
            group.topic.doom();
            let topic = group.topic.id;
            self.state.context.note(Event::TopicDeletionAsked { topic });
        }
    }

    pub(super) fn audit_group(&mut self) -> Checked {
        let audit = self.spawn(async |mut it| {
            offsets::see_all(&it.caller.state.context, &mut it.caller.rng).await;
        });
        if !self.wait_until(HEALING_MAX, |_| !audit.is_running())? {
            return self.fail(
                "healing",
                "no coordinator returns the committed offsets".to_owned(),
            );
        }
        Ok(())
    }
}
