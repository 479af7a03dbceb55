//! Slows down the guessing of passwords from one address.
//!
//! An attempt is counted after it has been checked and before the client learns the result. Any
//! number of parallel attempts therefore yields results no faster than sequential ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use types::Monotonic;

/// An address is limited for [`WINDOW`] after this many failures within one.
const FAILURES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_mins(1);

/// The time between two results for a limited address.
const INTERVAL: Duration = Duration::from_millis(100);

/// The longest that a result is held back. It leaves time to finish before the login's deadline.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum number of addresses. Beyond it, the one that failed longest ago is forgotten.
const ADDRESSES_MAX: usize = 10_000;

/// The recent failures of each address.
#[derive(Debug, Default)]
pub struct Attempts {
    sources: BTreeMap<IpAddr, Source>,
    by_last_failure: BTreeSet<(Monotonic, IpAddr)>,
}

#[derive(Clone, Copy, Debug)]
struct Source {
    window_start: Monotonic,
    failures: u32,
    last_failure: Monotonic,
    limited_until: Monotonic,
    next_result: Monotonic,
}

impl Attempts {
    /// Counts an attempt and returns the time for which its result must be held back, whether it is
    /// right or wrong. Returns `None` if too many are waiting, and the client must get no result.
    pub fn count(&mut self, address: IpAddr, is_failure: bool, now: Monotonic) -> Option<Duration> {
        let wait = self.turn(address, now);
        if is_failure {
            self.count_failure(address, now);
        }
        wait
    }

    /// Like [`Self::count`], for an attempt whose result is not known yet.
    pub fn turn(&mut self, address: IpAddr, now: Monotonic) -> Option<Duration> {
        match self.sources.get_mut(&network_of(address)) {
            Some(source) if now < source.limited_until => source.take_turn(now),
            _ => Some(Duration::ZERO),
        }
    }

    /// Records the failure of an attempt that has had its turn.
    pub fn count_failure(&mut self, address: IpAddr, now: Monotonic) {
        let address = network_of(address);
        let source = self.sources.entry(address).or_insert(Source {
            window_start: now,
            failures: 0,
            last_failure: now,
            limited_until: Monotonic::ZERO,
            next_result: now,
        });
        if now.since(source.window_start) >= WINDOW {
            (source.window_start, source.failures) = (now, 0);
        }
        source.failures = source.failures.saturating_add(1);
        if source.failures >= FAILURES_MAX {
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
}

impl Source {
    fn take_turn(&mut self, now: Monotonic) -> Option<Duration> {
        let wait = self.next_result.since(now);
        (wait <= WAIT_MAX).then(|| {
            self.next_result = now.after(wait + INTERVAL);
            wait
        })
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

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    fn limited(address: &str) -> Attempts {
        let mut attempts = Attempts::default();
        for _ in 0..FAILURES_MAX {
            let wait = attempts.count(address.parse().unwrap(), true, at(1));
            assert_eq!(wait, Some(Duration::ZERO));
        }
        attempts
    }

    fn is_limited(attempts: &mut Attempts, address: &str, now: Monotonic) -> bool {
        attempts.count(address.parse().unwrap(), false, now);
        attempts.count(address.parse().unwrap(), false, now) != Some(Duration::ZERO)
    }

    #[test]
    fn after_twenty_failures_an_address_gets_ten_results_a_second() {
        let mut attempts = limited("10.0.0.1");
        let address = "10.0.0.1".parse().unwrap();
        for turn in 0..=50 {
            let wait = attempts.count(address, turn % 2 == 0, at(2));
            assert_eq!(wait, Some(INTERVAL * turn));
        }
        assert_eq!(attempts.count(address, false, at(2)), None);
        assert!(!is_limited(&mut attempts, "10.0.0.2", at(2)));
        assert!(is_limited(&mut attempts, "::ffff:10.0.0.1", at(61)));
        assert!(!is_limited(&mut attempts, "10.0.0.1", at(62)));
    }

    #[test]
    fn occasional_failures_are_not_limited() {
        let mut attempts = Attempts::default();
        for round in 0..100 {
            attempts.count("10.0.0.1".parse().unwrap(), true, at(round * 4));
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
            attempts.count(Ipv4Addr::from_bits(number).into(), true, at(2));
        }
        assert_eq!(attempts.sources.len(), ADDRESSES_MAX);
        assert_eq!(attempts.by_last_failure.len(), ADDRESSES_MAX);
        assert!(!is_limited(&mut attempts, "10.0.0.1", at(2)));
    }
}
