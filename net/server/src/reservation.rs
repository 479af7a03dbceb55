//! Lets a service reserve memory for a request in addition to its frame.

use std::fmt;
use std::rc::Rc;

use types::ByteCount;

use crate::memory::{Account, Budget, Charge};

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
pub struct ResponseBudget(pub(crate) Rc<Budget>);

/// Reserved memory. It is released on drop.
#[must_use = "dropping a reservation returns the memory"]
pub struct Reservation(Option<Charge>);

impl ResponseBudget {
    /// Creates a separate budget for a request that did not arrive on a client connection.
    pub fn of(total: ByteCount) -> Self {
        Self(Budget::new(total))
    }

    /// Reserves memory for a decoded request and the data derived from it.
    ///
    /// Hold the reservation either within [`crate::Service::call`] or within a
    /// [`crate::Reply::Later`], but do not carry it from one to the other. An earlier request on
    /// the connection may need the memory first.
    pub async fn for_work(&self, size: ByteCount) -> Reservation {
        if size <= UNRESERVED_MAX {
            return Reservation(None);
        }
        let account = if size <= LIGHT_WORK_MAX {
            Account::LightWork
        } else {
            Account::HeavyWork
        };
        Reservation(Some(self.0.charge(account, size).await))
    }

    /// Reserves work memory for a Produce request, which holds it from the call until its response
    /// is built.
    pub async fn for_produce(&self, size: ByteCount) -> Reservation {
        Reservation(Some(self.0.charge(Account::ProduceWork, size).await))
    }

    /// Waits for `needed` bytes of response memory, and adds as much of `optional` as the budget
    /// allows.
    pub async fn for_response(&self, needed: ByteCount, optional: ByteCount) -> Reservation {
        let mut charge = if needed <= UNRESERVED_MAX {
            let mut charge = self.0.open(Account::Responses);
            charge.add(needed);
            charge
        } else {
            self.0.charge(Account::Responses, needed).await
        };
        charge.add(optional.min(self.share()));
        Reservation(Some(charge))
    }

    /// Returns how much memory a response built now may use beyond its required minimum.
    pub fn share(&self) -> ByteCount {
        self.0.response_share().max(UNRESERVED_MAX)
    }

    /// Returns whether other requests are waiting for frame or work memory.
    pub fn is_contended(&self) -> bool {
        self.0.contention().get()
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
