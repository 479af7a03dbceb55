//! Accepts connections within the configured limits and assigns each to a shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use runtime::{Accepted, Listener, LogRateLimiter, Watch};
use types::Principal;

use crate::admission::{Admission, ConnectionBounds, ConnectionPermit, Refused};
use crate::seats::Seats;

/// The longest wait for an evicted connection to close.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The counters of an [`Acceptor`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcceptorMetrics {
    /// The number of open connections.
    pub open: u64,
    /// Connections refused because of the total limit.
    pub refused_total: u64,
    /// Connections refused because of the per-address limit.
    pub refused_address: u64,
}

/// Accepts all client connections of a node. It runs on the first shard.
///
/// It does not own the listeners, because it lives as long as the last connection.
pub struct Acceptor {
    addresses: Vec<SocketAddr>,
    admission: RefCell<Admission>,
    seats: RefCell<Seats>,
    /// Counts the connections that have closed.
    releases: Watch<u64>,
    refused_total: Refusals,
    refused_address: Refusals,
}

/// Counts and logs the connections refused for one reason.
#[derive(Debug, Default)]
struct Refusals {
    count: Cell<u64>,
    warning: LogRateLimiter,
}

impl Refusals {
    fn note(&self, open: usize, from: SocketAddr, reason: &str) {
        self.count.update(|count| count + 1);
        if self.warning.is_due() {
            tracing::warn!(open_on_node = open, %from, "{reason}: refusing further connections");
        }
    }
}

impl Acceptor {
    /// Creates an acceptor that spreads connections over `shards` shards. The limits apply to all
    /// listeners together.
    ///
    /// Panics if `shards` is zero.
    pub fn new(listeners: &[Listener], bounds: ConnectionBounds, shards: u16) -> Self {
        Self {
            addresses: listeners.iter().map(Listener::local_addr).collect(),
            admission: RefCell::new(Admission::new(bounds, shards)),
            seats: RefCell::default(),
            releases: Watch::new(0),
            refused_total: Refusals::default(),
            refused_address: Refusals::default(),
        }
    }

    /// Changes the limits for new connections. `overrides` has the addresses with a limit of their own.
    pub fn set_bounds(&self, bounds: ConnectionBounds, overrides: BTreeMap<IpAddr, usize>) {
        self.admission.borrow_mut().set_bounds(bounds, overrides);
    }

    /// Returns the bound addresses, in the order of the listeners.
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Waits for the next connection on one listener. Connections over a limit are closed and
    /// counted.
    ///
    /// The permit names the connection's shard, and must be returned to [`Self::closed`] when the
    /// connection ends. After an error, the listener is unusable.
    pub async fn accept(&self, listener: &Listener) -> io::Result<(Accepted, ConnectionPermit)> {
        loop {
            let accepted = listener.accept().await?;
            if let Some(permit) = self.admit(accepted.peer_addr(), async || false).await {
                return Ok((accepted, permit));
            }
            drop(accepted);
            // Yield, so that a flood of refused connections cannot monopolize the shard.
            runtime::yield_if_due().await;
        }
    }

    /// Returns the permit for a connection of `client`, or counts and logs its refusal. At the total
    /// limit, it first calls `evict`, which returns whether it has told a connection to close.
    pub async fn admit(
        &self,
        client: SocketAddr,
        evict: impl AsyncFn() -> bool,
    ) -> Option<ConnectionPermit> {
        let admit = || self.admission.borrow_mut().admit(client.ip());
        let mut admitted = admit();
        // Other listeners may take the free place first.
        for _ in &self.addresses {
            let before = self.releases.get();
            if !matches!(admitted, Err(Refused::TotalLimit)) || !evict().await {
                break;
            }
            let released = self.releases.wait_until(|&count| count > before);
            let _timed_out = runtime::timeout(EVICTION_TIMEOUT, released).await;
            admitted = admit();
        }
        let (refusals, reason) = match admitted {
            Ok(mut permit) => {
                permit.peer = Some(client);
                self.seats.borrow_mut().open(client);
                return Some(permit);
            }
            Err(Refused::TotalLimit) => (
                &self.refused_total,
                "the number of connections has reached connections.max or the limit on open files",
            ),
            Err(Refused::AddressLimit) => (
                &self.refused_address,
                "an address has reached connections.per.address.max or its own limit",
            ),
        };
        refusals.note(self.admission.borrow().total(), client, reason);
        None
    }

    /// Returns whether a user that has logged in may keep the connection from `peer`.
    /// `has_neighbours` says whether the cluster has other users, even if none is connected.
    pub fn admit_user(
        &self,
        peer: SocketAddr,
        user: &Principal,
        has_neighbours: impl FnOnce() -> bool,
    ) -> bool {
        let limit = self.admission.borrow().total_max();
        (self.seats.borrow_mut()).take(peer, user, limit, has_neighbours)
    }

    /// Releases the permit of a closed connection.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "taking ownership prevents a double release"
    )]
    pub fn closed(&self, permit: ConnectionPermit) {
        self.admission.borrow_mut().release(&permit);
        if let Some(peer) = permit.peer {
            self.seats.borrow_mut().close(peer);
        }
        self.releases.update(|count| *count += 1);
    }

    pub fn metrics(&self) -> AcceptorMetrics {
        let open = self.admission.borrow().total();
        AcceptorMetrics {
            open: u64::try_from(open).unwrap_or(u64::MAX),
            refused_total: self.refused_total.count.get(),
            refused_address: self.refused_address.count.get(),
        }
    }
}
