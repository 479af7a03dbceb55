//! Long polling: a fetch waits until any of its partitions has data, or until its deadline.

use std::pin::pin;
use std::time::Duration;

use runtime::{Either, Phase, race};
use server::{ResponseBudget, Session};
use types::Monotonic;

use super::watchlist::Watchlist;
use crate::partition::Wants;
use crate::shard::{Awaited, Delivery, Shard};

/// The longest wait while other requests need the memory that a waiting fetch holds. This is the
/// clients' default `fetch.max.wait.ms`.
const CONTENDED_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest wait of the last fetch before a connection moves. Nothing is read from the connection
/// meanwhile, so a client that disconnects would otherwise go unnoticed.
const MOVING_WAIT_MAX: Duration = Duration::from_secs(10);

/// The time until which a fetch waits for data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    requested: Monotonic,
    contended: Monotonic,
}

impl Deadline {
    /// Shortens the client's wait if its connection is about to move or its login to expire.
    pub(crate) fn of(received: Monotonic, wait: Duration, session: &Session) -> Self {
        let wait_max = session.moves_to().map_or(wait, |_| MOVING_WAIT_MAX);
        let session_left = session.expires().map_or(wait, |end| end.since(received));
        let wait = wait.min(wait_max).min(session_left);
        Self {
            requested: received.after(wait),
            contended: received.after(wait.min(CONTENDED_WAIT_MAX)),
        }
    }

    pub(crate) fn has_passed(self, budget: &ResponseBudget) -> bool {
        runtime::now()
            >= if budget.is_contended() {
                self.contended
            } else {
                self.requested
            }
    }

    pub(crate) async fn passed(self, budget: &ResponseBudget) {
        delay_until(self.contended).await;
        while !self.has_passed(budget) {
            let next = runtime::now().after(CONTENDED_WAIT_MAX);
            delay_until(next.min(self.requested)).await;
        }
    }
}

/// Sleeps as part of the wait that the client has asked for.
async fn delay_until(deadline: Monotonic) {
    let sleep = pin!(runtime::sleep_until(deadline));
    Phase::Delay.during(sleep).await;
}

/// Waits until a partition of the watchlist has new data or a new state, the deadline passes, or
/// the node stops. Returns the batches that came with the wake-up, if any.
pub(super) async fn for_data(
    shard: &Shard,
    watchlist: &mut Watchlist,
    (wants, awaited): (Wants, Awaited),
    budget: &ResponseBudget,
    deadline: Deadline,
) -> Option<Box<Delivery>> {
    // There is no `await` between this and the first poll of `woken`, so no wake-up can come first.
    if !watchlist.park(wants) {
        return None;
    }
    let woken = shard.parked.park(watchlist.id().number, awaited);
    match race(woken, race(deadline.passed(budget), shard.stopping())).await {
        Either::Left(delivery) => delivery,
        Either::Right(_) => None,
    }
}
