//! The users that have brought a store's producers, so that a flood evicts those of its own user.
//!
//! Nothing here is stored, and only a leader knows users. A claim is not updated when its producer
//! writes or is forgotten, but only once it is next in line for eviction, so an append of a known
//! producer costs nothing.

use std::collections::{BTreeMap, BTreeSet};

use types::{Incarnation, Offset, Principal, ProducerId};

use super::log_counts::LogCounts;
use crate::producers::Producers;

/// The claims of all users. A user without claims has no entry.
#[derive(Debug, Default)]
pub(super) struct Claims {
    users: BTreeMap<Principal, UserClaims>,
    total: usize,
}

#[derive(Debug, Default)]
struct UserClaims {
    /// Each producer with an offset that is at most the end of its last batch. No set is empty.
    logs: BTreeMap<Incarnation, BTreeSet<(Offset, ProducerId)>>,
    counts: LogCounts,
}

impl Claims {
    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn add(&mut self, user: &Principal, log: Incarnation, claim: (Offset, ProducerId)) {
        let own = self.users.entry(user.clone()).or_default();
        let claims = own.logs.entry(log).or_default();
        self.total += usize::from(claims.insert(claim));
        own.counts.set(log, claims.len());
    }

    /// Returns the user with the most of a store's `count` producers, and the log in which it has
    /// the most. Returns `None` if more producers than that have no user.
    pub(super) fn largest(&self, count: usize) -> Option<(Principal, Incarnation)> {
        let (user, own) = self.users.iter().max_by_key(|it| it.1.counts.total())?;
        let is_largest = own.counts.total() >= count.saturating_sub(self.total);
        Some((user.clone(), own.counts.largest().filter(|_| is_largest)?))
    }

    /// Like [`Self::largest`], within a log of `count` producers.
    pub(super) fn largest_in(&self, log: Incarnation, count: usize) -> Option<Principal> {
        let counts = || {
            let users = self.users.iter();
            users.filter_map(|(user, own)| Some((user, own.logs.get(&log)?.len())))
        };
        let (user, most) = counts().max_by_key(|it| it.1)?;
        let claimed: usize = counts().map(|it| it.1).sum();
        (most >= count.saturating_sub(claimed)).then(|| user.clone())
    }

    /// Ends a user's claim on its least recently active producer in a log. Returns that producer,
    /// unless the log has forgotten or pinned it. Panics if the user has no claim there.
    pub(super) fn pop(
        &mut self,
        user: &Principal,
        log: Incarnation,
        producers: &Producers,
    ) -> Option<ProducerId> {
        let own = self.users.get_mut(user).expect("the user has claims");
        let claims = own
            .logs
            .get_mut(&log)
            .expect("the user has claims in the log");
        let before = claims.len();
        let found = loop {
            let (known, id) = claims.pop_first().expect("no set is empty");
            match producers.evictable_end(id) {
                Some(end) if end > known => claims.insert((end, id)),
                end => break end.map(|_| id),
            };
        };
        self.total -= before - claims.len();
        own.counts.set(log, claims.len());
        if claims.is_empty() {
            own.logs.remove(&log);
        }
        if own.logs.is_empty() {
            self.users.remove(user);
        }
        found
    }

    pub(super) fn remove_log(&mut self, log: Incarnation) {
        self.users.retain(|_, own| {
            self.total -= own.logs.remove(&log).map_or(0, |it| it.len());
            own.counts.set(log, 0);
            !own.logs.is_empty()
        });
    }
}
