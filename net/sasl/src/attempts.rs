//! Slows down the guessing of passwords from one address.
//!
//! An attempt is counted after it has been checked and before the client learns the result. Any
//! number of parallel attempts therefore yields results no faster than sequential ones.
//!
//! Many clients may share an address, so the guesses of one must not lock the others out. A right
//! password waits as long as a wrong one would, but only failures make later attempts wait. An
//! attempt is refused only because of failures for its own group of user names.
//!
//! A limit on results always lets a faster guesser crowd out others. The names that have already
//! logged in from an address therefore have their own groups, which invented names cannot reach.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use types::Monotonic;

/// An address is limited for this long after too many failures within the same time.
const WINDOW: Duration = Duration::from_mins(1);

/// The time between two failures of a limited address.
const INTERVAL: Duration = Duration::from_millis(100);

/// The number of failures with a result in one window after which [`SLOW_INTERVAL`] applies. One
/// group alone cannot reach it.
const RESULTS_MAX: u32 = 1_000;

/// The time between two failures of a group if an address guesses for many names.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that a result is held back. It leaves time to finish before the login's deadline.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The longest that a result is held back because of failures for other groups of names.
const SHARED_WAIT_MAX: Duration = Duration::from_secs(2);

/// The number of groups of user names. Unlike a table of names, groups need bounded memory, and
/// cannot be displaced by invented names.
const GROUPS: u8 = 64;

/// The maximum number of addresses. Beyond it, the one that failed longest ago is forgotten.
const ADDRESSES_MAX: usize = 10_000;

/// The number of pairs of an address and a user that are remembered. Up to twice as many are kept.
const KNOWN_MAX: usize = 10_000;

/// A login that has been checked.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    address: IpAddr,
    /// The beginning of the hash of the user's name.
    name: [u8; 8],
    is_failure: bool,
}

impl Attempt {
    /// `user` is the name that the client has claimed, whether or not it exists.
    pub fn new(address: IpAddr, user: Option<&str>, is_failure: bool) -> Self {
        let hash = digest(&SHA256, user.unwrap_or_default().as_bytes());
        Self {
            address: network_of(address),
            name: hash.as_ref().first_chunk().copied().unwrap_or_default(),
            is_failure,
        }
    }
}

/// The recent failures of each address.
#[derive(Debug, Default)]
pub struct Attempts {
    sources: BTreeMap<IpAddr, Source>,
    by_last_failure: BTreeSet<(Monotonic, IpAddr)>,
    /// The addresses and names of successful logins, in a newer and an older generation.
    known: [BTreeSet<(IpAddr, [u8; 8])>; 2],
}

#[derive(Debug)]
struct Source {
    window_start: Monotonic,
    failures: u32,
    last_failure: Monotonic,
    limited_until: Monotonic,
    next_result: Monotonic,
    known: Groups,
    unknown: Groups,
}

/// The failures of a limited address, for either its known or its unknown names.
#[derive(Debug)]
struct Groups {
    window_start: Monotonic,
    results: u32,
    slow_until: Monotonic,
    next_results: BTreeMap<u8, Monotonic>,
}

impl Attempts {
    /// Counts an attempt and returns the time for which its result must be held back, whether it is
    /// right or wrong. Returns `None` if too many are waiting, and the client must get no result.
    ///
    /// An address is limited after `failures_max` failures in a minute, or never if that is `None`.
    pub fn count(
        &mut self,
        attempt: Attempt,
        failures_max: Option<NonZeroU32>,
        now: Monotonic,
    ) -> Option<Duration> {
        if failures_max.is_none() {
            return Some(Duration::ZERO);
        }
        let wait = self.wait(attempt, now);
        if attempt.is_failure {
            self.count_failure(attempt.address, failures_max, now);
        } else if wait.is_some() {
            self.remember(attempt);
        }
        wait
    }

    /// Like [`Self::count`], for an attempt whose result is not known yet.
    pub fn turn(&mut self, address: IpAddr, now: Monotonic) -> Option<Duration> {
        self.wait(Attempt::new(address, None, true), now)
    }

    /// Records the failure of an attempt that has had its turn.
    pub fn count_failure(
        &mut self,
        address: IpAddr,
        failures_max: Option<NonZeroU32>,
        now: Monotonic,
    ) {
        let Some(failures_max) = failures_max else {
            return;
        };
        let address = network_of(address);
        let source = self.sources.entry(address).or_insert_with(|| Source {
            window_start: now,
            failures: 0,
            last_failure: now,
            limited_until: Monotonic::ZERO,
            next_result: now,
            known: Groups::new(now),
            unknown: Groups::new(now),
        });
        if now.since(source.window_start) >= WINDOW {
            (source.window_start, source.failures) = (now, 0);
        }
        source.failures = source.failures.saturating_add(1);
        if source.failures >= failures_max.get() {
            source.limited_until = now.after(WINDOW);
        }
        let earlier = std::mem::replace(&mut source.last_failure, now);
        self.by_last_failure.remove(&(earlier, address));
        self.by_last_failure.insert((now, address));
        if self.sources.len() > ADDRESSES_MAX
            && let Some((_, oldest)) = self.by_last_failure.pop_first()
        {
            self.sources.remove(&oldest);
        }
    }

    fn remember(&mut self, attempt: Attempt) {
        let [newer, older] = &mut self.known;
        if newer.insert((attempt.address, attempt.name)) && newer.len() >= KNOWN_MAX {
            *older = std::mem::take(newer);
        }
    }

    fn wait(&mut self, attempt: Attempt, now: Monotonic) -> Option<Duration> {
        let login = (attempt.address, attempt.name);
        match self.sources.get_mut(&attempt.address) {
            Some(source) if now < source.limited_until => {
                let is_known = self.known.iter().any(|it| it.contains(&login));
                source.wait(attempt, is_known, now)
            }
            _ => Some(Duration::ZERO),
        }
    }
}

impl Source {
    fn wait(&mut self, attempt: Attempt, is_known: bool, now: Monotonic) -> Option<Duration> {
        let groups = if is_known {
            &mut self.known
        } else {
            &mut self.unknown
        };
        let group = attempt.name[0] % GROUPS;
        let next_of_group = groups.next_results.get(&group);
        let own = next_of_group.map_or(Duration::ZERO, |it| it.since(now));
        if own > WAIT_MAX {
            return None;
        }
        let shared = self.next_result.since(now).min(SHARED_WAIT_MAX);
        if attempt.is_failure {
            self.next_result = now.after(shared + INTERVAL);
            let interval = groups.count_result(now);
            groups.next_results.insert(group, now.after(own + interval));
        }
        Some(own.max(shared))
    }
}

impl Groups {
    fn new(now: Monotonic) -> Self {
        Self {
            window_start: now,
            results: 0,
            slow_until: Monotonic::ZERO,
            next_results: BTreeMap::new(),
        }
    }

    /// Counts a failure that gets a result, and returns the time for which it occupies its group.
    fn count_result(&mut self, now: Monotonic) -> Duration {
        if now.since(self.window_start) >= WINDOW {
            (self.window_start, self.results) = (now, 0);
        }
        self.results = self.results.saturating_add(1);
        if self.results > RESULTS_MAX {
            self.slow_until = now.after(WINDOW);
        }
        if now < self.slow_until {
            SLOW_INTERVAL
        } else {
            INTERVAL
        }
    }
}

/// Maps an IPv6 address to its /64 network, because one host can use all of it.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LIMIT: Option<NonZeroU32> = NonZeroU32::new(20);

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    fn attempt(address: &str, user: &str, is_failure: bool) -> Attempt {
        Attempt::new(address.parse().unwrap(), Some(user), is_failure)
    }

    fn limited(address: &str) -> Attempts {
        let mut attempts = Attempts::default();
        for _ in 0..20 {
            let wait = attempts.count(attempt(address, "alice", true), LIMIT, at(1));
            assert_eq!(wait, Some(Duration::ZERO));
        }
        attempts
    }

    fn is_limited(attempts: &mut Attempts, address: &str, now: Monotonic) -> bool {
        attempts.turn(address.parse().unwrap(), now);
        attempts.turn(address.parse().unwrap(), now) != Some(Duration::ZERO)
    }

    #[test]
    fn after_twenty_failures_an_address_gets_ten_guesses_a_second() {
        let mut attempts = limited("10.0.0.1");
        for turn in 0..=51 {
            for is_failure in [false, true] {
                let wait = attempts.count(attempt("10.0.0.1", "alice", is_failure), LIMIT, at(2));
                assert_eq!(wait, (turn <= 50).then(|| INTERVAL * turn));
            }
        }
        assert!(!is_limited(&mut attempts, "10.0.0.2", at(2)));
        assert!(is_limited(&mut attempts, "::ffff:10.0.0.1", at(61)));
        assert!(!is_limited(&mut attempts, "10.0.0.1", at(62)));
    }

    #[test]
    fn correct_logins_from_a_limited_address_are_all_served() {
        let mut attempts = limited("10.0.0.1");
        let correct = attempt("10.0.0.1", "alice", false);
        for _ in 0..1_000 {
            assert_eq!(attempts.count(correct, LIMIT, at(2)), Some(Duration::ZERO));
        }
        for _ in 0..1_000 {
            attempts.count(attempt("10.0.0.1", "mallory", true), LIMIT, at(2));
        }
        assert_eq!(attempts.count(correct, LIMIT, at(2)), Some(SHARED_WAIT_MAX));
    }

    #[test]
    fn guesses_for_many_names_are_limited_too() {
        let mut attempts = limited("10.0.0.1");
        let guess = |number: u32| {
            let guess = attempt("10.0.0.1", &number.to_string(), true);
            attempts.count(guess, LIMIT, at(2))
        };
        let waits: Vec<Duration> = (0..10_000).filter_map(guess).collect();
        // After the first 1,000, each of the 64 groups has room for about four more.
        assert_eq!(waits.len(), 1_252);
        assert_eq!(waits.iter().filter(|it| it.as_secs() == 0).count(), 10);
    }

    /// Guesses once a millisecond for three minutes, while the known user bob logs in once a second.
    /// Returns the number of results in each minute.
    fn guess_steadily(name: impl Fn(u64) -> String) -> [u32; 3] {
        let (mut attempts, mut results) = (limited("10.0.0.1"), [0; 3]);
        let correct = attempt("10.0.0.1", "bob", false);
        attempts.count(correct, LIMIT, at(1));
        for (minute, results) in (0..).zip(&mut results) {
            for millisecond in minute * 60_000..(minute + 1) * 60_000 {
                let now = at(2).after(Duration::from_millis(millisecond));
                let guess = attempt("10.0.0.1", &name(millisecond), true);
                *results += u32::from(attempts.count(guess, LIMIT, now).is_some());
                if millisecond % 1_000 == 999 {
                    let wait = attempts.count(correct, LIMIT, now);
                    assert!(wait.is_some_and(|it| it <= SHARED_WAIT_MAX), "{wait:?}");
                }
            }
        }
        results
    }

    #[test]
    fn steady_guesses_for_many_names_slow_down_and_never_lock_out_a_known_user() {
        let [first, _, last] = guess_steadily(|number| number.to_string());
        assert!(first < 5_200, "{first}");
        assert!(last.abs_diff(60 * 64) < 64, "{last}");
        assert_eq!(guess_steadily(|_| "alice".to_owned())[2], 60 * 10);
    }

    #[test]
    fn known_users_are_remembered_within_a_bound() {
        let mut attempts = Attempts::default();
        for number in 0..25_000 {
            let login = attempt("10.0.0.1", &number.to_string(), false);
            attempts.count(login, LIMIT, at(1));
        }
        assert_eq!(attempts.known.map(|it| it.len()), [5_000, KNOWN_MAX]);
    }

    #[test]
    fn the_limit_can_be_raised_or_turned_off() {
        for limit in [None, NonZeroU32::new(101)] {
            let mut attempts = Attempts::default();
            for _ in 0..100 {
                let wait = attempts.count(attempt("10.0.0.1", "alice", true), limit, at(1));
                assert_eq!(wait, Some(Duration::ZERO));
            }
            assert!(!is_limited(&mut attempts, "10.0.0.1", at(1)));
        }
    }

    #[test]
    fn occasional_failures_are_not_limited() {
        let mut attempts = Attempts::default();
        for round in 0..100 {
            attempts.count(attempt("10.0.0.1", "alice", true), LIMIT, at(round * 4));
            assert!(!is_limited(&mut attempts, "10.0.0.1", at(round * 4)));
        }
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let mut attempts = limited("2001:db8:0:1::1");
        assert!(is_limited(&mut attempts, "2001:db8:0:1:ffff::2", at(2)));
        assert!(!is_limited(&mut attempts, "2001:db8:0:2::1", at(2)));
    }

    #[test]
    fn the_address_that_failed_longest_ago_is_forgotten() {
        let mut attempts = limited("10.0.0.1");
        for number in 0..10_000 {
            attempts.count_failure(Ipv4Addr::from_bits(number).into(), LIMIT, at(2));
        }
        assert_eq!(attempts.sources.len(), ADDRESSES_MAX);
        assert_eq!(attempts.by_last_failure.len(), ADDRESSES_MAX);
        assert!(!is_limited(&mut attempts, "10.0.0.1", at(2)));
    }
}
