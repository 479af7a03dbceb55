//! Counts the connections of each user that has logged in. This module does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use types::shares::exceeds_strict_share;
use types::{Principal, Shares};

/// The users of a node's open connections.
#[derive(Debug, Default)]
pub(crate) struct Seats {
    /// A connection is anonymous until its login. Several can have the same address and port, if
    /// they use different listeners or the node has yet to notice the end of one.
    users: BTreeMap<SocketAddr, Vec<Principal>>,
    shares: Shares<1>,
    logged_in: usize,
}

impl Seats {
    pub(crate) fn open(&mut self, peer: SocketAddr) {
        let seats = self.users.entry(peer).or_default();
        seats.push(Principal::ANONYMOUS);
    }

    /// Gives an open connection to a user, unless that has its share of `limit`. A user that has all
    /// connections has no share unless it `has_neighbours`.
    ///
    /// Connections without a login do not count, because they make room for new ones.
    pub(crate) fn take(
        &mut self,
        peer: SocketAddr,
        user: &Principal,
        limit: usize,
        has_neighbours: impl FnOnce() -> bool,
    ) -> bool {
        let total = self.logged_in;
        let [own] = self.shares.held(user, [total]);
        if own > 0
            && exceeds_strict_share(own + 1, total + 1, limit)
            && (own < total || has_neighbours())
        {
            return false;
        }
        let mut seats = self.users.get_mut(&peer).into_iter().flatten();
        if let Some(seat) = seats.find(|it| it.is_anonymous()) {
            *seat = user.clone();
            self.shares.change(user, [0], [1]);
            self.logged_in += usize::from(!user.is_anonymous());
        }
        true
    }

    pub(crate) fn close(&mut self, peer: SocketAddr) {
        let Some(seats) = self.users.get_mut(&peer) else {
            return;
        };
        // If it is unclear which one has ended, a user keeps its count.
        let user = seats.remove(seats.iter().position(Principal::is_anonymous).unwrap_or(0));
        if seats.is_empty() {
            self.users.remove(&peer);
        }
        if !user.is_anonymous() {
            self.shares.change(&user, [1], [0]);
            self.logged_in -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// Connects from the ports that begin at `first`, and returns how many connections stay.
    fn fill(seats: &mut Seats, user: &str, first: u16, has_neighbours: bool) -> usize {
        let stays = |&port: &u16| {
            seats.open(peer(port));
            seats.take(peer(port), &Principal::user(user), 100, || has_neighbours)
        };
        (first..first + 100).take_while(stays).count()
    }

    #[test]
    fn connections_from_the_same_port_count_separately() {
        let (mut seats, alice) = (Seats::default(), Principal::user("alice"));
        let stays = |_: &usize| {
            seats.open(peer(1));
            seats.take(peer(1), &alice, 100, || true)
        };
        assert_eq!((0..100).take_while(stays).count(), 80);
        seats.close(peer(1));
        assert_eq!(seats.logged_in, 80);
        (0..80).for_each(|_| seats.close(peer(1)));
        assert!(seats.logged_in == 0 && seats.users.is_empty());
    }

    #[test]
    fn only_a_single_user_gets_all_connections() {
        assert_eq!(fill(&mut Seats::default(), "alice", 0, false), 100);
        let mut seats = Seats::default();
        assert_eq!(fill(&mut seats, "alice", 0, true), 80);
        assert_eq!(fill(&mut seats, "bob", 100, false), 16);
        (0..200).for_each(|port| seats.close(peer(port)));
        assert_eq!(fill(&mut seats, "bob", 0, true), 80);
    }
}
