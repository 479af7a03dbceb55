//! Enforces connection limits and assigns each connection to a shard. This module does no I/O.
//!
//! Invariants:
//! 1. The per-shard counts and the per-address counts each add up to the number of outstanding
//!    permits.
//! 2. No connection is admitted beyond the total limit or the per-address limit.
//! 3. An address with no connections has no entry, so memory use is bounded by the total limit.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use types::ShardId;

/// Shard 0 works for all shards, so it counts as having one more connection for this many of them.
const SHARDS_PER_EXTRA_CONNECTION: usize = 8;

/// Limits on the number of connections to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionBounds {
    /// The limit across all shards.
    pub total_max: usize,
    /// The limit per client address. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub per_address_max: usize,
}

/// A permit for one open connection. It must be returned to [`crate::Acceptor::closed`] when the
/// connection ends.
#[derive(Debug)]
#[must_use = "a permit that is not returned counts as an open connection forever"]
pub struct ConnectionPermit {
    shard: ShardId,
    address: IpAddr,
    /// The connection's address and port, once the acceptor has counted it for its user.
    pub(crate) peer: Option<SocketAddr>,
}

impl ConnectionPermit {
    /// Returns the shard that the connection was assigned to.
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

/// The limit that caused a connection to be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    TotalLimit,
    AddressLimit,
}

/// Counts the outstanding permits.
pub(crate) struct Admission {
    bounds: ConnectionBounds,
    /// The addresses with a limit of their own.
    overrides: BTreeMap<IpAddr, usize>,
    per_shard: Vec<usize>,
    per_address: BTreeMap<IpAddr, usize>,
    total: usize,
    /// The shard at which the search for the least loaded shard starts. It rotates, so ties are
    /// broken round-robin.
    next_shard: usize,
}

impl Admission {
    /// Panics if `shards` is zero.
    pub(crate) fn new(bounds: ConnectionBounds, shards: u16) -> Self {
        assert!(shards >= 1, "a node has at least one shard");
        Self {
            bounds,
            overrides: BTreeMap::new(),
            per_shard: vec![0; usize::from(shards)],
            per_address: BTreeMap::new(),
            total: 0,
            next_shard: 0,
        }
    }

    /// Changes the limits for new connections. As in Kafka, the open ones stay.
    pub(crate) fn set_bounds(
        &mut self,
        bounds: ConnectionBounds,
        overrides: BTreeMap<IpAddr, usize>,
    ) {
        self.bounds = bounds;
        self.overrides = overrides;
    }

    /// Admits a connection from `address` and assigns it to the shard with the fewest connections.
    pub(crate) fn admit(&mut self, address: IpAddr) -> Result<ConnectionPermit, Refused> {
        let address = address.to_canonical();
        let from_address = self.per_address.get(&address).copied().unwrap_or(0);
        let own_max = self.overrides.get(&address).copied();
        if from_address >= own_max.unwrap_or(self.bounds.per_address_max) {
            return Err(Refused::AddressLimit);
        }
        // Checked second, since the caller may close another connection to make room.
        if self.total >= self.bounds.total_max {
            return Err(Refused::TotalLimit);
        }
        let shards = self.per_shard.len();
        let extra = |shard: usize| usize::from(shard == 0) * shards / SHARDS_PER_EXTRA_CONNECTION;
        let least_loaded = (0..shards)
            .map(|step| (self.next_shard + step) % shards)
            .min_by_key(|&shard| self.per_shard[shard] + extra(shard))
            .expect("a node has at least one shard");
        self.next_shard = (least_loaded + 1) % shards;
        self.per_shard[least_loaded] += 1;
        self.per_address.insert(address, from_address + 1);
        self.total += 1;
        let shard = u16::try_from(least_loaded).expect("the shard count is a u16");
        Ok(ConnectionPermit {
            shard: ShardId(shard),
            address,
            peer: None,
        })
    }

    pub(crate) fn release(&mut self, permit: &ConnectionPermit) {
        self.per_shard[permit.shard.index()] -= 1; // Invariant 1 rules out underflow.
        self.total -= 1;
        let from_address = self
            .per_address
            .get_mut(&permit.address)
            .expect("an outstanding permit's address has an entry");
        *from_address -= 1;
        if *from_address == 0 {
            self.per_address.remove(&permit.address); // Invariant 3.
        }
    }

    pub(crate) fn total_max(&self) -> usize {
        self.bounds.total_max
    }

    /// Returns the number of outstanding permits.
    pub(crate) fn total(&self) -> usize {
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([127, 0, 0, last])
    }

    fn admission(total_max: usize, per_address_max: usize, shards: u16) -> Admission {
        Admission::new(
            ConnectionBounds {
                total_max,
                per_address_max,
            },
            shards,
        )
    }

    #[test]
    fn connections_go_to_the_shard_with_the_fewest() {
        let mut admission = admission(100, 100, 3);
        let permits: Vec<_> = (0..6)
            .map(|_| admission.admit(address(1)).unwrap())
            .collect();
        let shards: Vec<_> = permits.iter().map(|permit| permit.shard().0).collect();
        assert_eq!(shards, [0, 1, 2, 0, 1, 2]);
        admission.release(&permits[1]);
        admission.release(&permits[4]);
        assert_eq!(admission.admit(address(1)).unwrap().shard(), ShardId(1));
        assert_eq!(admission.admit(address(1)).unwrap().shard(), ShardId(1));
    }

    #[test]
    fn shard_0_of_a_large_node_gets_fewer_connections() {
        let mut admission = admission(100, 100, 16);
        for _ in 0..46 {
            let _open = admission.admit(address(1)).unwrap();
        }
        assert_eq!(admission.per_shard[..3], [1, 3, 3]);
    }

    #[test]
    fn bounds_hold_in_total_and_per_address() {
        let mut admission = admission(3, 2, 2);
        let first = admission.admit(address(1)).unwrap();
        let _second = admission.admit(address(1)).unwrap();
        assert_eq!(
            admission.admit(address(1)).unwrap_err(),
            Refused::AddressLimit
        );
        let _third = admission.admit(address(2)).unwrap();
        assert_eq!(
            admission.admit(address(3)).unwrap_err(),
            Refused::TotalLimit
        );
        admission.release(&first);
        assert_eq!(admission.total(), 2);
        let _fourth = admission.admit(address(1)).unwrap();
    }

    #[test]
    fn an_ipv4_mapped_address_counts_as_its_ipv4_address() {
        let mut admission = admission(10, 1, 1);
        let _permit = admission.admit(address(1)).unwrap();
        let mapped: IpAddr = "::ffff:127.0.0.1".parse().unwrap();
        assert_eq!(admission.admit(mapped).unwrap_err(), Refused::AddressLimit);
    }

    #[test]
    fn an_address_without_connections_is_forgotten() {
        let mut admission = admission(10, 10, 1);
        for last in 0..100 {
            let permit = admission.admit(address(last)).unwrap();
            admission.release(&permit);
        }
        assert!(admission.per_address.is_empty());
        assert_eq!(admission.total(), 0);
    }
}
