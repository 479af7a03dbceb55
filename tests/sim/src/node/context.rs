//! What the clients of one life share: where the broker is, what they saw, when to finish.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use types::ErrorCode;

use super::error_codes::is_transient;
use super::group::Group;
use crate::history::{
    CommitNumber, Delivery, Event, GroupEvent, GroupNumber, History, LogName, Mark, StreamId,
};

/// What clients are to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Go on.
    Work,
    /// Bring to an end what was begun, begin nothing.
    Finish,
}

/// Shared by the clients and by the one who drives the life.
#[derive(Debug)]
pub(super) struct ClientContext {
    /// Where the broker listens; in a cluster, the one that leads.
    pub(super) address: Cell<SocketAddr>,
    /// Where each broker of a cluster listens; empty if there is but one broker.
    pub(super) brokers: Vec<SocketAddr>,
    /// Whether a replica has damaged records: reads of them fail until it has repaired them.
    pub(super) has_damage: Cell<bool>,
    history: RefCell<History>,
    phase: Cell<Phase>,
    streams: Cell<u32>,
    groups: RefCell<Vec<Rc<Group>>>,
    commits: Cell<u32>,
    busy: Cell<u32>,
}

impl ClientContext {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self {
            address: Cell::new(address),
            brokers: Vec::new(),
            has_damage: Cell::new(false),
            history: RefCell::default(),
            phase: Cell::new(Phase::Work),
            streams: Cell::new(0),
            groups: RefCell::default(),
            commits: Cell::new(0),
            busy: Cell::new(0),
        }
    }

    pub(super) fn of_cluster(brokers: Vec<SocketAddr>) -> Self {
        Self {
            address: Cell::new(brokers[0]),
            brokers,
            ..Self::new(([0, 0, 0, 0], 0).into())
        }
    }

    pub(super) fn is_cluster(&self) -> bool {
        !self.brokers.is_empty()
    }

    /// Returns whether a fetch that has failed with this code may succeed later.
    pub(super) fn may_read_later(&self, code: i16) -> bool {
        is_transient(code) || (self.has_damage.get() && code == ErrorCode::CorruptMessage.code())
    }

    /// Puts an event into the history.
    pub(super) fn note(&self, event: Event) {
        self.history.borrow_mut().push(event);
    }

    /// Puts something that happened to a group into the history.
    pub(super) fn note_group(&self, group: &Group, event: GroupEvent) {
        self.note(Event::Group(group.number, event));
    }

    /// Puts something that no fault explains into the history.
    pub(super) fn unexpected(&self, what: impl Into<String>) {
        self.note(Event::Unexpected(what.into()));
    }

    /// Returns now, for what is asked now.
    pub(super) fn mark(&self) -> Mark {
        self.history.borrow().mark()
    }

    pub(super) fn open_stream(&self, log: LogName, delivery: Delivery) -> StreamId {
        let stream = StreamId(self.streams.get());
        self.streams.set(stream.0 + 1);
        self.note(Event::StreamOpened {
            stream,
            log,
            delivery,
        });
        stream
    }

    pub(super) fn open_group(&self, make: impl FnOnce(GroupNumber) -> Group) -> Rc<Group> {
        let mut groups = self.groups.borrow_mut();
        let number = u32::try_from(groups.len()).expect("a life has few groups");
        let group = Rc::new(make(GroupNumber(number)));
        groups.push(Rc::clone(&group));
        let topic = group.topic.id;
        self.note_group(&group, GroupEvent::Opened { topic });
        group
    }

    /// Returns all groups that were opened.
    pub(super) fn groups(&self) -> Vec<Rc<Group>> {
        self.groups.borrow().clone()
    }

    /// Numbers a commit.
    pub(super) fn next_commit(&self) -> CommitNumber {
        CommitNumber(self.commits.replace(self.commits.get() + 1))
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.phase.get() == Phase::Finish
    }

    pub(super) fn finish(&self) {
        self.phase.set(Phase::Finish);
    }

    /// Counts somebody whose end is to be waited for.
    pub(super) fn begin(&self) {
        self.busy.set(self.busy.get() + 1);
    }

    pub(super) fn end(&self) {
        self.busy.set(self.busy.get() - 1);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.busy.get() == 0
    }

    /// Takes the history away.
    pub(super) fn take_history(&self) -> History {
        self.history.take()
    }
}
