//! Divides bounded resources among users (decision 0081).
//!
//! A user may grow until its [`load`] reaches the resource's limit. A single user therefore gets
//! exactly the limit. A second one then still gets a fifth of it, a third a twenty-fifth, and so on,
//! so all users together exceed the limit by at most a quarter.

use std::collections::BTreeMap;

use crate::identity::Principal;

/// One in this many units that other users hold does not count against a user.
const PARTS: usize = 5;

/// Returns what counts against the limit for a user that holds `own` of `total` units.
pub fn load(own: usize, total: usize) -> usize {
    total - total.saturating_sub(own).div_ceil(PARTS)
}

/// Returns whether a user would hold more than its share of a resource whose limit nobody may
/// exceed. It must leave a quarter of what it holds to the others. This is not for a single user.
pub fn exceeds_strict_share(own: usize, total: usize, limit: usize) -> bool {
    own > limit.saturating_sub(total).saturating_mul(PARTS - 1)
}

/// The amounts of `N` resources that each user holds.
///
/// The caller keeps the totals. The anonymous user holds whatever no other user does, so a cluster
/// without logins stores nothing here.
#[derive(Clone, Debug)]
pub struct Shares<const N: usize> {
    /// A user that holds nothing has no entry.
    named: BTreeMap<Principal, [usize; N]>,
    named_total: [usize; N],
}

impl<const N: usize> Default for Shares<N> {
    fn default() -> Self {
        Self {
            named: BTreeMap::new(),
            named_total: [0; N],
        }
    }
}

impl<const N: usize> Shares<N> {
    /// Records that something of a user has changed its size. `before` must be what was recorded.
    pub fn change(&mut self, user: &Principal, before: [usize; N], after: [usize; N]) {
        if user.is_anonymous() || before == after {
            return;
        }
        let held = self.named.entry(user.clone()).or_insert([0; N]);
        for sums in [&mut *held, &mut self.named_total] {
            for (sum, (before, after)) in sums.iter_mut().zip(before.into_iter().zip(after)) {
                *sum = *sum - before + after;
            }
        }
        if *held == [0; N] {
            self.named.remove(user);
        }
    }

    /// Returns what a user holds of the `totals`.
    pub fn held(&self, user: &Principal, totals: [usize; N]) -> [usize; N] {
        if user.is_anonymous() {
            return std::array::from_fn(|it| totals[it].saturating_sub(self.named_total[it]));
        }
        self.named.get(user).copied().unwrap_or([0; N])
    }

    /// Returns a user's [`load`] on each resource.
    pub fn loads(&self, user: &Principal, totals: [usize; N]) -> [usize; N] {
        let held = self.held(user, totals);
        std::array::from_fn(|it| load(held[it], totals[it]))
    }

    /// Returns the user that holds the most of one resource. This visits every user.
    pub fn largest(&self, resource: usize, totals: [usize; N]) -> Principal {
        let anonymous = self.held(&Principal::ANONYMOUS, totals)[resource];
        let named = self.named.iter().max_by_key(|(_, held)| held[resource]);
        let named = named.filter(|(_, held)| held[resource] > anonymous);
        named.map_or(Principal::ANONYMOUS, |(user, _)| user.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_user_gets_the_limit_and_all_get_a_quarter_more() {
        for first in ["alice", "ANONYMOUS"] {
            let (mut shares, mut total) = (Shares::<1>::default(), 0);
            let taken = [first, "b", "c", "d", "e", "f", "g"].map(|name| {
                let (user, before) = (Principal::user(name), total);
                while shares.loads(&user, [total]) < [1_000] {
                    shares.change(&user, [0], [1]);
                    total += 1;
                }
                total - before
            });
            assert_eq!(taken, [1_000, 200, 40, 8, 2, 0, 0]);
            assert_eq!(shares.largest(0, [total]), Principal::user(first));
        }
    }

    #[test]
    fn a_user_that_holds_nothing_is_forgotten() {
        let (mut shares, user) = (Shares::default(), Principal::user("alice"));
        shares.change(&user, [0, 0], [1, 7]);
        assert_eq!(shares.held(&Principal::ANONYMOUS, [3, 7]), [2, 0]);
        shares.change(&user, [1, 7], [0, 0]);
        assert!(shares.named.is_empty());
    }

    #[test]
    fn a_strict_share_is_four_fifths_of_what_the_others_leave() {
        assert!(!exceeds_strict_share(80, 80, 100) && exceeds_strict_share(81, 81, 100));
        assert!(!exceeds_strict_share(16, 96, 100) && exceeds_strict_share(17, 97, 100));
    }
}
