//! Lets a service reserve memory for a request in addition to its frame, and release the frame.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use types::ByteCount;

use crate::account::Account;
use crate::memory::{Budget, Charge};

/// Work and responses up to this size never wait for memory. A connection decodes one request and
/// builds one response at a time, so this counts as a fixed cost per connection.
const UNRESERVED_MAX: ByteCount = ByteCount::kib(16);

/// Work up to this size does not queue behind larger work.
const LIGHT_WORK_MAX: ByteCount = ByteCount::kib(256);

/// A request's handle to the shard's memory budget, for its decoded form and its response.
///
/// A request must reserve its work memory once, before it reserves response memory. `memory.rs`
/// explains why that order cannot deadlock.
#[derive(Clone)]
pub struct ResponseBudget(Rc<Handle>);

/// The state that the requests of one connection share.
struct Handle {
    budget: Rc<Budget>,
    /// The frame of the request whose [`crate::Service::call`] is running.
    frame: RefCell<Option<Charge>>,
}

/// Reserved memory. It is released on drop.
#[must_use = "dropping a reservation returns the memory"]
pub struct Reservation(Option<Charge>);

impl ResponseBudget {
    /// Creates a separate budget for a request that did not arrive on a client connection.
    pub fn of(total: ByteCount) -> Self {
        Self::new(Budget::new(total))
    }

    pub(crate) fn new(budget: Rc<Budget>) -> Self {
        let frame = RefCell::new(None);
        Self(Rc::new(Handle { budget, frame }))
    }

    /// Sets the charge of the frame that is being served, and returns the previous one.
    pub(crate) fn replace_frame(&self, charge: Option<Charge>) -> Option<Charge> {
        self.0.frame.replace(charge)
    }

    /// Releases the memory of the request's frame, except for `kept` bytes that are needed until
    /// the response. Call this within [`crate::Service::call`], after dropping the body.
    pub fn release_frame(&self, kept: ByteCount) {
        if let Some(frame) = &mut *self.0.frame.borrow_mut() {
            // Leave the account if possible, because an oversized frame needs it to be empty.
            let kept = kept.min(frame.size());
            match self.0.budget.try_charge_part(Account::ProduceWork, kept) {
                Some(work) => *frame = work,
                None => frame.shrink_to(kept),
            }
        }
    }

    /// Returns whether so much of the memory for frames like this request's is in use that it
    /// should be released as early as possible. Call this within [`crate::Service::call`].
    pub fn is_frame_memory_scarce(&self) -> bool {
        let frame = self.0.frame.borrow();
        frame.as_ref().is_some_and(Charge::is_scarce)
    }

    /// Reserves memory for a decoded request and the data derived from it.
    ///
    /// Hold the reservation either within [`crate::Service::call`] or within a
    /// [`crate::Reply::Later`], but do not carry it from one to the other. An earlier request on
    /// the connection may need the memory first.
    pub async fn for_work(&self, size: ByteCount) -> Reservation {
        self.work(size, Account::LightWork, Account::HeavyWork)
            .await
    }

    /// Like [`Self::for_work`], for a Fetch request, which holds the memory while it waits for
    /// records.
    pub async fn for_fetch_work(&self, size: ByteCount) -> Reservation {
        self.work(size, Account::LightFetchWork, Account::HeavyFetchWork)
            .await
    }

    async fn work(&self, size: ByteCount, light: Account, heavy: Account) -> Reservation {
        if size <= UNRESERVED_MAX {
            return Reservation(None);
        }
        let account = if size <= LIGHT_WORK_MAX { light } else { heavy };
        Reservation(Some(self.0.budget.charge(account, size).await))
    }

    /// Reserves work memory for a Produce request, which holds it from the call until its response
    /// is built.
    pub async fn for_produce(&self, size: ByteCount) -> Reservation {
        Reservation(Some(self.0.budget.charge(Account::ProduceWork, size).await))
    }

    /// Waits for memory for a response other than Fetch.
    pub async fn for_response(&self, size: ByteCount) -> Reservation {
        Reservation(Some(self.response(Account::ControlResponses, size).await))
    }

    /// Waits for `needed` bytes for a Fetch response, and adds as much of `optional` as the budget
    /// allows.
    pub async fn for_fetch_response(&self, needed: ByteCount, optional: ByteCount) -> Reservation {
        let mut charge = self.response(Account::FetchResponses, needed).await;
        charge.add(optional.min(self.share()));
        Reservation(Some(charge))
    }

    async fn response(&self, account: Account, size: ByteCount) -> Charge {
        if size > UNRESERVED_MAX {
            return self.0.budget.charge(account, size).await;
        }
        let mut charge = self.0.budget.open(account);
        charge.add(size);
        charge
    }

    /// Returns whether a Fetch response can have `size` bytes of records in memory without waiting
    /// for other clients to read theirs.
    pub fn has_space_for_records(&self, size: ByteCount) -> bool {
        let budget = &self.0.budget;
        size <= budget.records_left() && !budget.has_waiters(Account::FetchResponses)
    }

    /// Returns how much memory a response built now may use beyond its required minimum.
    pub fn share(&self) -> ByteCount {
        self.0.budget.response_share().max(UNRESERVED_MAX)
    }

    /// Returns whether other requests are waiting for frame or work memory.
    pub fn is_contended(&self) -> bool {
        self.0.budget.contention().get()
    }
}

impl Reservation {
    pub fn size(&self) -> ByteCount {
        self.0.as_ref().map_or(ByteCount::ZERO, Charge::size)
    }
}

impl fmt::Debug for ResponseBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResponseBudget({})", self.share())
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reservation({})", self.size())
    }
}
