//! How a service reserves memory for a request beyond its frame.

use std::fmt;
use std::rc::Rc;

use types::ByteCount;

use crate::memory::{Account, Budget, Charge};

/// A connection decodes one request and builds one response at a time. This much for each is part of the cost of the
/// connection, so that a small request never waits.
const UNRESERVED_MAX: ByteCount = ByteCount::kib(16);

/// Work up to this size does not queue with larger work.
const LIGHT_WORK_MAX: ByteCount = ByteCount::kib(256);

/// The request memory of a shard.
///
/// A request reserves its work once, and before its response; see `memory.rs` for why that cannot deadlock.
#[derive(Clone)]
pub struct Room(pub(crate) Rc<Budget>);

/// Memory that is reserved until this is dropped.
#[must_use = "dropping a reservation returns the memory"]
pub struct Reservation(Option<Charge>);

impl Room {
    /// Makes the room of a request that came over no client's connection.
    pub fn of(total: ByteCount) -> Self {
        Self(Budget::new(total))
    }

    /// Waits for the memory of a decoded request and of what is derived from it.
    ///
    /// Hold it either within [`crate::Service::call`] or within a [`crate::Reply::Later`], and not from one to the
    /// other: an earlier request of the connection may need it first.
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

    /// The same for a Produce request, which holds it from the call until its response is built.
    pub async fn for_produce(&self, size: ByteCount) -> Reservation {
        Reservation(Some(self.0.charge(Account::ProduceWork, size).await))
    }

    /// Waits for the memory that a response cannot do without, and adds as much of `optional` as it may have.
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

    /// Returns how much a response that is built now may take, besides what it cannot do without.
    pub fn share(&self) -> ByteCount {
        self.0.response_share().max(UNRESERVED_MAX)
    }

    /// Returns whether other requests wait for memory that requests hold.
    pub fn is_contended(&self) -> bool {
        self.0.contention().get()
    }
}

impl Reservation {
    pub fn size(&self) -> ByteCount {
        self.0.as_ref().map_or(ByteCount::ZERO, Charge::size)
    }
}

impl fmt::Debug for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Room({})", self.share())
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reservation({})", self.size())
    }
}
