//! The state that the clients of a run share, and their classification of error codes.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use types::{ErrorCode, Monotonic};

use super::clients::group::Group;
use crate::history::{
    CommitNumber, Delivery, Event, GroupEvent, GroupNumber, History, LogName, Mark, StreamId,
};

/// The topic of the shipped clients, which do not use the history.
pub(crate) const SHIPPED_TOPIC: &str = "shipped";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Work,
    /// Clients complete their pending work and start nothing new.
    Finish,
}

/// State shared by the clients and the driver of a run.
#[derive(Debug)]
pub(crate) struct ClientContext {
    /// The address of the broker, or of the current leader in a cluster.
    pub(crate) address: Cell<SocketAddr>,
    /// The addresses of all brokers of a cluster. Empty for a standalone node.
    pub(crate) brokers: Vec<SocketAddr>,
    /// Whether a replica has corrupt records. Reads of them fail until they are repaired.
    pub(crate) has_damage: Cell<bool>,
    /// The topics of a workload that has joined the run, and does not use the history.
    pub(crate) guest_topics: Cell<&'static [&'static str]>,
    history: RefCell<History>,
    phase: Cell<Phase>,
    streams: Cell<u32>,
    groups: RefCell<Vec<Rc<Group>>>,
    commits: Cell<u32>,
    busy: Cell<u32>,
}

impl ClientContext {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address: Cell::new(address),
            brokers: Vec::new(),
            has_damage: Cell::new(false),
            guest_topics: Cell::new(&[]),
            history: RefCell::default(),
            phase: Cell::new(Phase::Work),
            streams: Cell::new(0),
            groups: RefCell::default(),
            commits: Cell::new(0),
            busy: Cell::new(0),
        }
    }

    pub(crate) fn for_cluster(brokers: Vec<SocketAddr>) -> Self {
        Self {
            address: Cell::new(brokers[0]),
            brokers,
            ..Self::new(([0, 0, 0, 0], 0).into())
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        !self.brokers.is_empty()
    }

    /// Returns whether a fetch that failed with this error code may succeed later.
    pub(crate) fn may_read_later(&self, code: i16) -> bool {
        is_transient(code) || self.is_due_to_damage(code)
    }

    /// Returns whether injected damage explains the error code of a fetch.
    pub(crate) fn is_due_to_damage(&self, code: i16) -> bool {
        self.has_damage.get() && code == ErrorCode::CorruptMessage.code()
    }

    /// Appends an event to the history.
    pub(crate) fn record_event(&self, event: Event) {
        self.history.borrow_mut().push(event);
    }

    /// Adds a line to the history, which `--history` prints, and to the log, which `--log` prints.
    pub(crate) fn trace(&self, now: Monotonic, what: &str) {
        let line = format!("{:.3?} {what}", now.since_start());
        tracing::info!("{line}");
        self.record_event(Event::Action(line));
    }

    /// Appends a group event to the history.
    pub(crate) fn record_group_event(&self, group: &Group, event: GroupEvent) {
        self.record_event(Event::Group(group.number, event));
    }

    /// Records something that no injected fault explains, which fails the run.
    pub(crate) fn unexpected(&self, what: impl Into<String>) {
        self.record_event(Event::Unexpected(what.into()));
    }

    /// Returns the current point in the history.
    pub(crate) fn mark(&self) -> Mark {
        self.history.borrow().mark()
    }

    pub(crate) fn open_stream(&self, log: LogName, delivery: Delivery) -> StreamId {
        let stream = StreamId(self.streams.get());
        self.streams.set(stream.0 + 1);
        self.record_event(Event::StreamOpened {
            stream,
            log,
            delivery,
        });
        stream
    }

    pub(crate) fn open_group(&self, make: impl FnOnce(GroupNumber) -> Group) -> Rc<Group> {
        let mut groups = self.groups.borrow_mut();
        let number = u32::try_from(groups.len()).expect("a run has few groups");
        let group = Rc::new(make(GroupNumber(number)));
        groups.push(Rc::clone(&group));
        let topic = group.topic.id;
        self.record_group_event(&group, GroupEvent::Opened { topic });
        group
    }

    pub(crate) fn groups(&self) -> Vec<Rc<Group>> {
        self.groups.borrow().clone()
    }

    /// Allocates a commit number.
    pub(crate) fn next_commit(&self) -> CommitNumber {
        CommitNumber(self.commits.replace(self.commits.get() + 1))
    }

    pub(crate) fn is_finishing(&self) -> bool {
        self.phase.get() == Phase::Finish
    }

    pub(crate) fn finish(&self) {
        self.phase.set(Phase::Finish);
    }

    /// Registers a client that the driver must wait for. The client calls [`Self::end`] when it is
    /// done.
    pub(crate) fn begin(&self) {
        self.busy.set(self.busy.get() + 1);
    }

    pub(crate) fn end(&self) {
        self.busy.set(self.busy.get() - 1);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.busy.get() == 0
    }

    pub(crate) fn take_history(&self) -> History {
        self.history.take()
    }
}

pub(crate) fn error_name(code: i16) -> String {
    match ErrorCode::from_wire(code) {
        Some(code) => code.name().to_owned(),
        None => format!("error code {code}"),
    }
}

/// Returns whether an error is retriable. Unknown topics and corrupt records are excluded, although
/// Kafka's clients retry them, because here they indicate a bug.
pub(crate) fn is_transient(code: i16) -> bool {
    let code = ErrorCode::from_wire(code);
    let indicates_bug = matches!(
        code,
        Some(
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::CorruptMessage
        )
    );
    !indicates_bug && code.is_some_and(ErrorCode::is_retriable)
}
