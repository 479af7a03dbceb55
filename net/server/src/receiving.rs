//! Receives a frame within the memory budget, so that slow senders delay only each other.
//!
//! A frame is charged in full before it is read. One that turns out to arrive slowly moves to the
//! account for slow frames. While it waits for that account it is *parked*: nothing more is read,
//! and it holds only the bytes that have arrived. If even those do not fit, it keeps its charge,
//! and its connection is closed if it would keep other requests waiting for long.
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
        let key = key.and_then(ApiKey::from_wire);
        match Account::of_frame(length, key) {
            Account::ProduceFrames if is_stalled => {
                budget.charge(Account::StalledFrames, length).await
            }
            account => budget.charge(account, length).await,
        }
    };
    if !reader.has_frame() {
        begin_frame(connection, length);
    }
    let (mut slow_steps, mut before_slow) = (0, reader.buffered());
    loop {
        let before = reader.buffered();
        let may_be_slow = !matches!(charge.account(), Account::TinyFrames | Account::SlowFrames);
        // The timer is only set if the frame has to be waited for.
        let step = async {
            if !may_be_slow {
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
        if !is_fast && slow_steps == SLOW_STEPS {
            let arrived = ByteCount(reader.buffered().0 - before_slow.0);
            Box::pin(set_aside(connection, reader, &mut charge, arrived)).await?;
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

/// Moves a slow frame to the account for slow frames, if possible. `arrived` is its progress in the
/// last [`SLOW_STEPS`] steps.
async fn set_aside<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    charge: &mut Charge,
    arrived: ByteCount,
) -> Result<(), Error> {
    let (budget, length) = (&connection.shared.budget, charge.size());
    if let Some(slow) = budget.try_charge(Account::SlowFrames, length) {
        *charge = slow;
    } else if let Some(parked) = budget.try_charge_part(Account::ParkedFrames, reader.buffered()) {
        reader.shrink();
        *charge = parked;
        connection.liveness.reading.set(Reading::Serving);
        *charge = budget.charge(Account::SlowFrames, length).await;
        begin_frame(connection, length);
    } else if budget.has_waiters(charge.account()) {
        let missing = length.0.saturating_sub(reader.buffered().0);
        let periods = u32::try_from(missing / arrived.0.max(1)).unwrap_or(u32::MAX);
        let time_left = (STEP * SLOW_STEPS).saturating_mul(periods);
        if time_left > connection.shared.options.pressure_timeout {
            return Err(Error::SlowWriter { length: length.0 });
        }
    }
    Ok(())
}
