//! The leader's state for the latest fetch of one follower.
//!
//! ```text
//! fetch ─► Waiting ─► Ready or Deferred ─► Sending ─► Completed
//!             ▲                               │
//!             └────────── a stream ───────────┘
//! ```

use std::rc::Rc;

use replica::{Fetch, Leader, StreamWindow};
use storage::ReadResult;
use types::{ByteCount, Monotonic, NodeId, Offset, TopicPartition};

use crate::mutants::streams::{Mutant, is_on};
use crate::replication::messages::{Mailbox, Ready};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The fetch waits for new records, new offsets or room in its window.
    Waiting,
    /// The connection has been told to respond.
    Ready,
    /// The response waits for its turn to catch up. It is ready again if it must not wait any more.
    Deferred,
    /// A response is being read, or has not entered a frame yet.
    Sending,
    /// Only the window is left, for the next fetch.
    Completed,
}

/// The read for a fetch that is ready.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(in super::super) struct NextRead {
    pub(in super::super) size_max: ByteCount,
    pub(in super::super) is_in_memory: bool,
    /// Whether the records count against the connection's window for catching up.
    pub(in super::super) is_catching_up: bool,
    /// Whether the high watermark may depend on the follower.
    pub(in super::super) is_awaited: bool,
    /// Whether there are records, for a follower that is neither in the ISR nor about to join it.
    pub(in super::super) may_be_throttled: bool,
}

pub(super) struct Parked {
    /// Its offset advances with each response.
    pub(super) fetch: Fetch,
    pub(super) mailbox: Rc<Mailbox>,
    pub(super) stage: Stage,
    /// `None` if the follower's release has no streams. The box keeps the nodes of a map small.
    pub(super) window: Option<Box<StreamWindow>>,
}

impl Parked {
    /// Takes over the window of the `previous` fetch if the follower has all of its records, and
    /// a smaller one if it has dropped some.
    pub(super) fn new(
        fetch: Fetch,
        mailbox: &Rc<Mailbox>,
        previous: Option<Self>,
        log_end: Offset,
    ) -> Self {
        let mut window = match previous.filter(|it| Rc::ptr_eq(&it.mailbox, mailbox)) {
            Some(it) if it.stage == Stage::Completed && it.fetch.offset == fetch.offset => {
                it.window
            }
            Some(mut it) if it.fetch.offset > fetch.offset && !is_on(Mutant::WindowNotReduced) => {
                if let Some(window) = &mut it.window {
                    window.reduce();
                }
                it.window
            }
            _ => mailbox.window.map(StreamWindow::new).map(Box::new),
        };
        if let Some(window) = &mut window {
            window.fetched(fetch.offset, log_end);
        }
        Self {
            fetch,
            mailbox: Rc::clone(mailbox),
            stage: Stage::Waiting,
            window,
        }
    }

    pub(super) fn is_at(&self, stage: Stage, mailbox: &Rc<Mailbox>) -> bool {
        self.stage == stage && Rc::ptr_eq(&self.mailbox, mailbox)
    }

    /// Returns whether this is still the fetch for which a response was begun.
    pub(super) fn is_sending(&self, number: u64, mailbox: &Rc<Mailbox>) -> bool {
        self.is_at(Stage::Sending, mailbox) && self.fetch.number == number
    }

    pub(super) fn may_send_records(&self, log_end: Offset) -> bool {
        self.fetch.offset < log_end && self.has_room()
    }

    pub(super) fn has_room(&self) -> bool {
        self.window.as_deref().is_none_or(StreamWindow::has_room)
    }

    pub(super) fn is_catching_up(&self, leader: &Leader, node: NodeId, log_end: Offset) -> bool {
        let window = self.window.as_ref();
        window.is_some_and(|it| it.is_catching_up(self.fetch.offset, log_end))
            && !leader.waits_for(node)
    }

    pub(super) fn wake(&mut self, id: TopicPartition) {
        self.stage = Stage::Ready;
        self.mailbox.push(Ready::Parked(id));
    }

    /// Records the result of a read that began when the log ended at `log_end`.
    pub(super) fn sent(
        &mut self,
        next: NextRead,
        read: &ReadResult,
        log_end: Offset,
        now: Monotonic,
    ) {
        if let Some((window, end)) = self.window.as_mut().zip(read.end) {
            let catch_up = &self.mailbox.catch_up;
            let ticket = next
                .is_catching_up
                .then(|| catch_up.update(|it| it.send(read.size, now)));
            window.sent(end, read.size, log_end, ticket, now);
            self.fetch.offset = end;
        }
    }

    pub(super) fn persisted(&mut self, end: Offset, now: Monotonic) {
        let Some(window) = &mut self.window else {
            return;
        };
        let ticket = window.persisted(end, &mut self.mailbox.progress.borrow_mut(), now);
        if let Some(ticket) = ticket {
            self.mailbox.catch_up.update(|it| it.persisted(ticket, now));
        }
    }
}
