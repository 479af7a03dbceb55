//! A coordinator that has been replaced, but does not know it. Members can still reach it.

use coordinator::{Action, Coordinator, Lease, Now, Request, RequestId};
use types::Monotonic;

use super::topics::Topics;

/// Its appends never complete, and its checks of the leadership always fail.
pub(super) struct Isolated {
    pub(super) coordinator: Coordinator<Topics>,
    pub(super) lease: Lease,
    pub(super) replaced_at: Monotonic,
}

impl Isolated {
    /// Sends a heartbeat, which must not succeed once a confirmation from before has run out.
    pub(super) fn probe(&mut self, now: Now, heartbeat: Request) {
        for action in self.coordinator.request(now, RequestId(0), heartbeat) {
            let Action::Reply {
                request_id,
                response,
            } = action
            else {
                continue;
            };
            let sent = self.lease.admit(now.monotonic, request_id, response);
            let failed = self.lease.doubt(now.monotonic).into_iter().map(|it| it.1);
            for response in failed.chain(sent) {
                assert!(
                    response.error().is_some()
                        || now.monotonic.since(self.replaced_at) <= Lease::TERM,
                    "a replaced coordinator has sent {response:?}"
                );
            }
        }
    }
}
