//! Decides whether a blocking call makes another attempt.
//!
//! A connection that is lost during a request usually means that a broker restarts, so the call
//! waits for that broker. A timeout is never retried, because the caller has chosen how long to wait.

use std::time::Duration;

use types::Monotonic;

use crate::mutants::{self, Mutant};

/// The number of lost connections at which a call fails. A broker also closes a connection if it
/// does not know the API or expects TLS or a login, and the user should learn that soon.
const LOSSES_MAX: u32 = 5;

/// What a call does when its connection is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retries {
    /// It repeats the request, and waits up to `failover_timeout` for a broker that restarts.
    #[default]
    AwaitRestart,
    /// It tries one new connection, and does not wait for a broker that is down.
    Once,
    /// It fails.
    Never,
}

/// The reason why an attempt has got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setback {
    /// The connection could not be opened.
    Unreachable,
    /// The connection was lost before the request was sent. A proxy does that if its broker is down.
    LostEarly,
    /// The connection was lost with the request, which the broker may have executed.
    LostRequest,
}

/// The attempts of one call.
#[derive(Debug)]
pub(super) struct Attempts {
    retries: Retries,
    timeout: Duration,
    /// The end of the wait for a broker, which starts again at the first lost request.
    deadline: Monotonic,
    losses: u32,
    is_awaiting_restart: bool,
}

impl Attempts {
    pub(super) fn new(retries: Retries, now: Monotonic, timeout: Duration) -> Self {
        Self {
            retries,
            timeout,
            deadline: now.after(timeout),
            losses: 0,
            is_awaiting_restart: false,
        }
    }

    /// Returns whether a request has been lost, so that an unreachable broker is expected.
    pub(super) fn is_awaiting_restart(&self) -> bool {
        self.is_awaiting_restart
    }

    /// Returns whether to try again. With `may_fail_over`, the next attempt can go to another node.
    pub(super) fn goes_on(
        &mut self,
        now: Monotonic,
        setback: Setback,
        may_fail_over: bool,
    ) -> bool {
        let losses_max = match self.retries {
            _ if mutants::is_on(Mutant::LostConnectionNotRetried) => 1,
            Retries::AwaitRestart => LOSSES_MAX,
            Retries::Once => 2,
            Retries::Never => 1,
        };
        let may_wait = (may_fail_over || self.is_awaiting_restart) && now < self.deadline;
        match setback {
            Setback::Unreachable => return may_wait,
            Setback::LostEarly if may_wait => return true,
            Setback::LostEarly => {}
            Setback::LostRequest => {
                if self.retries == Retries::AwaitRestart && !self.is_awaiting_restart {
                    self.is_awaiting_restart = true;
                    self.deadline = now.after(self.timeout);
                }
            }
        }
        self.losses += 1;
        self.losses < losses_max
    }
}

#[cfg(test)]
mod tests {
    use super::Setback::{LostEarly, LostRequest, Unreachable};
    use super::*;

    /// Returns the number of attempts, one a second, if the last setback goes on forever.
    fn count(retries: Retries, setbacks: &[Setback], may_fail_over: bool) -> usize {
        let mut now = Monotonic::ZERO;
        let mut attempts = Attempts::new(retries, now, Duration::from_secs(10));
        let all = setbacks.iter().chain(setbacks.last().into_iter().cycle());
        let retried = all.take_while(|&&setback| {
            now = now.after(Duration::from_secs(1));
            attempts.goes_on(now, setback, may_fail_over)
        });
        retried.count() + 1
    }

    #[test]
    fn a_call_waits_for_a_broker_only_after_a_lost_request_or_for_a_failover() {
        let retries = Retries::default();
        assert_eq!(count(retries, &[Unreachable], false), 1);
        assert_eq!(count(retries, &[Unreachable], true), 10);
        assert_eq!(count(retries, &[LostRequest, Unreachable], false), 11);
        assert_eq!(count(retries, &[LostRequest, LostEarly], false), 14);
    }

    #[test]
    fn a_broker_that_closes_every_connection_fails_the_call_soon() {
        assert_eq!(count(Retries::default(), &[LostEarly], false), 5);
        assert_eq!(count(Retries::default(), &[LostRequest], true), 5);
    }

    #[test]
    fn a_caller_can_limit_the_retries() {
        assert_eq!(count(Retries::Never, &[LostRequest], true), 1);
        assert_eq!(count(Retries::Once, &[LostRequest], false), 2);
        assert_eq!(count(Retries::Once, &[LostRequest, Unreachable], false), 2);
    }
}
