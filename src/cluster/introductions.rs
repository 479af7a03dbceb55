//! Introductions that this node sends on behalf of a connection between two others.
//!
//! A node introduces itself to the voters that it knows. The leader may be another one, or have a new address, so a
//! voter passes the introduction on, and the leader then introduces itself to the node.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};
use types::NodeId;
use wire::cluster::calls::Introduction;

use super::calls::Calls;
use super::dialer::Dialer;

const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Introductions {
    calls: Calls,
    /// The receiver and the introduced member of each request in flight, which limits their number.
    in_flight: RefCell<BTreeSet<(NodeId, i64)>>,
    tasks: TaskGroup,
}

impl Introductions {
    pub(super) fn new(dialer: Rc<Dialer>) -> Rc<Self> {
        Rc::new(Self {
            calls: Calls::new(dialer),
            in_flight: RefCell::default(),
            tasks: TaskGroup::new(),
        })
    }

    /// Sends an introduction in the background.
    pub(super) fn send(self: &Rc<Self>, to: NodeId, introduction: Introduction) {
        let key = (to, introduction.member);
        if !self.in_flight.borrow_mut().insert(key) {
            return;
        }
        let this = Rc::clone(self);
        self.tasks.spawn(Queue::Background, async move {
            // The node introduces itself again until it receives the metadata.
            let _failed = this.calls.ask(to, &introduction, TIMEOUT).await;
            this.in_flight.borrow_mut().remove(&key);
        });
    }
}
