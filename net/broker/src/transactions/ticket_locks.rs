//! Keeps the Produce requests of each transactional ID in order while they wait for confirmations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use runtime::{Receiver, Sender, oneshot};
use transaction::TransactionalId;

/// The last ticket of each ID whose lock is held, with its number.
type Last = RefCell<BTreeMap<TransactionalId, (u64, Receiver<()>)>>;

/// One ticket lock for each ID. The number of tickets is bounded by the memory for requests.
#[derive(Default)]
pub(crate) struct TicketLocks(Rc<Last>);

/// A place in an ID's queue. Dropping it passes the lock on.
pub(crate) struct Ticket {
    last: Rc<Last>,
    id: TransactionalId,
    number: u64,
    previous: Option<Receiver<()>>,
    _ended: Sender<()>,
}

impl TicketLocks {
    pub(crate) fn take(&self, id: &TransactionalId) -> Ticket {
        let mut last = self.0.borrow_mut();
        let previous = last.remove(id);
        let number = previous.as_ref().map_or(0, |(number, _)| number + 1);
        let (sender, receiver) = oneshot();
        last.insert(id.clone(), (number, receiver));
        Ticket {
            last: Rc::clone(&self.0),
            id: id.clone(),
            number,
            previous: previous.map(|(_, receiver)| receiver),
            _ended: sender,
        }
    }
}

impl Ticket {
    /// Waits until the previous ticket is dropped, and returns whether there was one.
    pub(crate) async fn wait(&mut self) -> bool {
        let Some(previous) = self.previous.take() else {
            return false;
        };
        let _dropped = previous.await;
        true
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut last = self.last.borrow_mut();
        if last.get(&self.id).is_some_and(|it| it.0 == self.number) {
            last.remove(&self.id);
        }
    }
}
