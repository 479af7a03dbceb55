//! The history.

use std::collections::{BTreeMap, BTreeSet};

use types::TopicId;

use super::event::{Delivery, Durability, Event, Fault};
use super::group::GroupEvent;
use super::ids::{GroupNumber, LogName, Mark, StreamId};

/// All events of one run, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    events: Vec<Event>,
}

impl History {
    pub(crate) fn push(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Returns the current point in the history.
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.events.len())
    }

    /// Iterates over the events with their marks.
    pub(crate) fn events(&self) -> impl Iterator<Item = (Mark, &Event)> {
        self.events
            .iter()
            .enumerate()
            .map(|(index, event)| (Mark(index), event))
    }

    /// Like [`Self::events`], but skips reads that a power failure may have invalidated: those of
    /// topics with `durability=os` that began before the last power failure.
    pub(crate) fn lasting(&self) -> impl Iterator<Item = (Mark, &Event)> {
        let durabilities = self.durabilities();
        let is_power_failure = |event: &Event| *event == Event::Failed(Fault::PowerFailure);
        let last_failure = self.events.iter().rposition(is_power_failure).map(Mark);
        self.events().filter(move |(_, event)| match event {
            Event::Read { log, asked, .. } | Event::Ends { log, asked, .. } => {
                let is_weak = durabilities.get(&log.topic) == Some(&Durability::Os);
                !is_weak || Some(*asked) > last_failure
            }
            _ => true,
        })
    }

    /// Prints every event with its index.
    pub(crate) fn print(&self) {
        for (Mark(place), event) in self.events() {
            println!("{place:>6} {event:?}");
        }
    }

    /// Returns the log and the delivery guarantee of each stream.
    pub(crate) fn streams(&self) -> BTreeMap<StreamId, (LogName, Delivery)> {
        let opened = self.events.iter().filter_map(|event| match event {
            Event::StreamOpened {
                stream,
                log,
                delivery,
            } => Some((*stream, (*log, *delivery))),
            _ => None,
        });
        opened.collect()
    }

    /// Returns the durability of each topic.
    pub(crate) fn durabilities(&self) -> BTreeMap<TopicId, Durability> {
        let created = self.events.iter().filter_map(|event| match event {
            Event::TopicCreated {
                topic, durability, ..
            } => Some((*topic, *durability)),
            _ => None,
        });
        created.collect()
    }

    /// Iterates over the group events, skipping groups whose topic is doomed.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (Mark, GroupNumber, &GroupEvent)> {
        let doomed = self.doomed();
        let mut forgotten = BTreeSet::new();
        for (_, event) in self.events() {
            if let Event::Group(group, GroupEvent::Opened { topic }) = event
                && doomed.contains(topic)
            {
                forgotten.insert(*group);
            }
        }
        self.events().filter_map(move |(mark, event)| match event {
            Event::Group(group, event) if !forgotten.contains(group) => Some((mark, *group, event)),
            _ => None,
        })
    }

    /// Returns the topics whose deletion was requested. No guarantee applies to them any longer.
    pub(crate) fn doomed(&self) -> BTreeSet<TopicId> {
        let asked = self.events.iter().filter_map(|event| match event {
            Event::TopicDeletionAsked { topic } => Some(*topic),
            _ => None,
        });
        asked.collect()
    }
}

impl From<Vec<Event>> for History {
    fn from(events: Vec<Event>) -> Self {
        Self { events }
    }
}
