//! Receives a frame within the memory budget, so that slow senders delay only each other.
//!
//! A frame is charged in full before it is read. One that turns out to arrive slowly moves to the
//! account for slow frames. While it waits for that account it is *parked*: nothing more is read,
//! and it holds only the bytes that have arrived. If even those do not fit, it keeps its charge,
//! and its connection is closed as soon as another request waits for that memory, unless it is
//! almost complete. After a slow Produce frame, the connection's next one waits for the account for
//! slow frames from the start, so that lasting slow senders need no parking.
//!
//! A Produce frame is held until it is appended, and only its content tells which disk it needs. A
//! connection whose last appends had to wait therefore uses the account for stalled frames, so that
//! the producers of a slow disk delay only each other.

use std::time::Duration;

use bytes::Bytes;
use runtime::FrameReader;
use types::{ByteCount, Monotonic};
use wire::api::ApiKey;

use crate::account::Account;
use crate::connection::Connection;
use crate::error::Error;
use crate::liveness::Reading;
use crate::memory::Charge;

/// A frame up to this size never waits for memory, if fewer than [`TINY_FRAMES_MAX`] requests are
/// in flight on its connection.
const TINY_FRAME_MAX: ByteCount = ByteCount::kib(2);
const TINY_FRAMES_MAX: usize = 4;

/// A frame is slow if less than [`STEP_SIZE_MIN`] of it arrives in each of [`SLOW_STEPS`]
/// consecutive steps. A retransmission or a stall of the shard accounts for fewer steps than that.
const STEP: Duration = Duration::from_millis(100);
const STEP_SIZE_MIN: ByteCount = ByteCount::kib(100);
const SLOW_STEPS: u32 = 4;

/// A connection counts as stalled for [`STALLED_FOR`] after an append that took [`STALL_MIN`].
const STALL_MIN: Duration = Duration::from_millis(400);
const STALLED_FOR: Duration = Duration::from_secs(5);

/// Records the end of the appends of a Produce request that was `received` at that time.
pub(crate) fn note_appended<S>(connection: &Connection<S>, received: Monotonic) {
    let now = runtime::coarse_now();
    if now >= received.after(STALL_MIN) {
        connection.stalled_until.set(now.after(STALLED_FOR));
    }
}

/// Waits for memory and for the frame whose `length` has been announced.
pub(crate) async fn receive<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    length: ByteCount,
) -> Result<Option<(Bytes, Charge)>, Error> {
    let (budget, reading) = (&connection.shared.budget, &connection.liveness.reading);
    let mut charge = if length <= TINY_FRAME_MAX && connection.window.in_flight() < TINY_FRAMES_MAX
    {
        let mut charge = budget.open(Account::TinyFrames);
        charge.add(length);
        charge
    } else {
        let is_stalled = runtime::coarse_now() < connection.stalled_until.get();
        if reader.peek::<2>().is_none() && Account::depends_on_key(length) {
            begin_frame(connection, length);
            let arrived = reader.wait_for_start(size_of::<i16>()).await;
            arrived.map_err(Error::of_frame)?;
            reading.set(Reading::Serving);
        }
        let key = reader.peek().map(i16::from_be_bytes);
        let account = match Account::of_frame(length, key.and_then(ApiKey::from_wire)) {
            Account::ProduceFrames if connection.was_slow.take() && !reader.has_frame() => {
                Account::SlowFrames
            }
            Account::ProduceFrames if is_stalled => Account::StalledFrames,
            account => account,
        };
        budget.charge(account, length).await
    };
    if !reader.has_frame() {
        begin_frame(connection, length);
    }
    let (mut slow_steps, mut before_slow) = (0, reader.buffered());
    let mut must_give_way = false;
    loop {
        let before = reader.buffered();
        let is_watched = match charge.account() {
            Account::TinyFrames => false,
            Account::SlowFrames => !connection.was_slow.get(),
            _ => true,
        };
        // The timer is only set if the frame has to be waited for.
        let step = async {
            if !is_watched {
                std::future::pending::<()>().await;
            }
            runtime::sleep(STEP).await;
        };
        let frame = reader.frame(connection.shared.options.frame_max);
        if let runtime::Either::Left(frame) = runtime::race(frame, step).await {
            reading.set(Reading::Serving);
            return Ok(frame.map_err(Error::of_frame)?.map(|it| (it, charge)));
        }
        slow_steps += 1;
        let is_fast = reader.buffered().0 - before.0 >= STEP_SIZE_MIN.0;
        if is_fast {
            must_give_way = false;
        } else if slow_steps == SLOW_STEPS {
            connection.was_slow.set(true);
            let arrived = reader.buffered().0 - before_slow.0;
            let is_almost_complete = reader.buffered().0 + arrived >= length.0;
            let is_aside = Box::pin(set_aside(connection, reader, &mut charge)).await;
            must_give_way = !is_aside && !is_almost_complete;
        }
        if must_give_way && budget.has_waiters(charge.account()) {
            return Err(Error::SlowWriter { length: length.0 });
        }
        if is_fast || slow_steps == SLOW_STEPS {
            (slow_steps, before_slow) = (0, reader.buffered());
        }
    }
}

fn begin_frame<S>(connection: &Connection<S>, length: ByteCount) {
    let since = runtime::coarse_now();
    let reading = &connection.liveness.reading;
    reading.set(Reading::Frame { since, length });
}

/// Moves a slow frame to the account for slow frames. Returns false if it can neither move nor be
/// parked.
async fn set_aside<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    charge: &mut Charge,
) -> bool {
    let (budget, length) = (&connection.shared.budget, charge.size());
    if charge.account() == Account::SlowFrames {
        return true;
    }
    if let Some(slow) = budget.try_charge(Account::SlowFrames, length) {
        *charge = slow;
    } else if let Some(parked) = budget.try_charge_part(Account::ParkedFrames, reader.buffered()) {
        reader.shrink();
        *charge = parked;
        connection.liveness.reading.set(Reading::Serving);
        *charge = budget.charge(Account::SlowFrames, length).await;
        begin_frame(connection, length);
    }
    charge.account() == Account::SlowFrames
}
