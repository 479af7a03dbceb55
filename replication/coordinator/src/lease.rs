//! Holds responses back while the coordinator may have been replaced.
//!
//! Most responses follow no record, so an isolated coordinator could go on sending them. The caller
//! passes every response through a [`Lease`], and checks the leadership while any is held.

use std::collections::VecDeque;
use std::time::Duration;

use types::Monotonic;

use crate::error::GroupError;
use crate::mutants::{self, Mutant};
use crate::request::RequestId;
use crate::response::Response;

/// Releases responses once the leadership is confirmed for the time at which they were decided.
#[derive(Debug, Default)]
pub struct Lease {
    /// The latest time at which there is known to have been no successor.
    confirmed_at: Option<Monotonic>,
    held: VecDeque<(Monotonic, RequestId, Response)>,
}

impl Lease {
    /// The time for which a confirmation is valid. No timeout with which a successor could remove a
    /// member is usefully shorter, and it limits a busy coordinator to ten checks per second.
    pub const TERM: Duration = Duration::from_millis(100);

    /// The time after which a held response fails. It lets a dead follower leave the ISR first.
    pub const WAIT_MAX: Duration = Duration::from_secs(3);

    /// The delay before a failed leadership check is repeated.
    pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);

    /// Returns the response if it may be sent now, and holds it otherwise.
    pub fn admit(&mut self, now: Monotonic, id: RequestId, response: Response) -> Option<Response> {
        if self.covers(now) || !needs_confirmation(&response) {
            return Some(response);
        }
        self.held.push_back((now, id, response));
        None
    }

    /// Returns whether responses wait for a check of the leadership.
    pub fn is_awaited(&self) -> bool {
        !self.held.is_empty()
    }

    /// Reports a successful check or append that *began* at `began`. Returns the responses to send.
    pub fn confirm(&mut self, began: Monotonic) -> Vec<(RequestId, Response)> {
        self.confirmed_at = self.confirmed_at.max(Some(began));
        let count = self.held.partition_point(|it| self.covers(it.0));
        self.held.drain(..count).map(|it| (it.1, it.2)).collect()
    }

    /// Reports a failed check. Returns errors for the responses that have waited too long.
    pub fn doubt(&mut self, now: Monotonic) -> Vec<(RequestId, Response)> {
        self.fail(
            self.held
                .partition_point(|it| now.since(it.0) >= Self::WAIT_MAX),
        )
    }

    /// Returns errors for all held responses.
    pub fn resign(&mut self) -> Vec<(RequestId, Response)> {
        self.fail(self.held.len())
    }

    fn fail(&mut self, count: usize) -> Vec<(RequestId, Response)> {
        let failed = self.held.drain(..count);
        (failed.map(|it| (it.1, it.2.failed(GroupError::NotCoordinator)))).collect()
    }

    fn covers(&self, time: Monotonic) -> bool {
        let lasts = |it: Monotonic| time <= it.after(Self::TERM);
        (self.confirmed_at).is_some_and(|it| lasts(it) || mutants::is_on(Mutant::LeaseNeverEnds))
    }
}

/// Returns whether a response states something about a group that a successor may have changed.
/// That includes errors, since one such as `GROUP_ID_NOT_FOUND` is fatal for a client.
fn needs_confirmation(response: &Response) -> bool {
    let is_exempt = matches!(
        response,
        // These follow their own records.
        Response::OffsetCommit(Ok(_))
            | Response::DeleteGroup(Ok(()))
            | Response::ShareOpen(Ok(Ok(_)))
            // Offsets need a check that begins after the read, which the caller makes.
            | Response::OffsetFetch(Ok(_))
            // Clients merge the lists of all brokers.
            | Response::List(_)
            | Response::TopicsDeleted(_)
    );
    let follows_snapshot = matches!(response, Response::ShareStore(Ok(it)) if it.contains(&Ok(())));
    let asks_for_retry = matches!(
        response.error(),
        Some(
            GroupError::Loading
                | GroupError::NotAvailable
                | GroupError::TimedOut
                | GroupError::NotCoordinator
        )
    );
    !is_exempt && !follows_snapshot && !asks_for_retry
}
