//! Receives a frame within the memory budget, so that slow senders delay only each other.
//!
//! The sender decides how long a frame takes to arrive, so an incomplete frame never holds the
//! memory that complete ones wait for. It is read under an account for arriving frames. While that
//! is exhausted, the frame stays in its socket, and no longer needs that account once it is complete.
//!
//! A Produce frame is held until it is appended, and only its content tells which disk it needs. A
//! connection whose last appends had to wait therefore uses the account for stalled frames, so that
//! the producers of a slow disk delay only each other.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, FrameReader};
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

/// A Produce frame up to this size does not wait behind one of twice its size.
const SMALL_PRODUCE_MAX: ByteCount = ByteCount::kib(32);

/// The most of a frame that waits in its socket. Linux holds up to half of the largest `tcp_rmem`,
/// which is at least 6 MiB by default.
const IN_SOCKET_MAX: ByteCount = ByteCount::kib(2560);

/// A larger frame counts as complete while [`IN_SOCKET_MAX`] of it arrives in this time.
const FILL_TIME_MAX: Duration = Duration::from_secs(1);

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
    let charge = if length <= TINY_FRAME_MAX && connection.window.in_flight() < TINY_FRAMES_MAX {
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
        let account = match Account::of_frame(length, key) {
            Account::ProduceFrames if is_stalled => Account::StalledFrames,
            Account::ProduceFrames
                if length <= SMALL_PRODUCE_MAX
                    && budget.has_waiter_of(Account::ProduceFrames, ByteCount(2 * length.0)) =>
            {
                Account::SmallProduceFrames
            }
            account => account,
        };
        if reader.has_frame() {
            budget.charge(account, length).await
        } else {
            Box::pin(charge_incomplete(connection, reader, account, length)).await?
        }
    };
    if !reader.has_frame() {
        begin_frame(connection, length);
    }
    let frame = reader.frame(connection.shared.options.frame_max).await;
    reading.set(Reading::Serving);
    Ok(frame.map_err(Error::of_frame)?.map(|it| (it, charge)))
}

/// Charges a frame that has not been read completely. It uses `account` only once it has arrived.
async fn charge_incomplete<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    account: Account,
    length: ByteCount,
) -> Result<Charge, Error> {
    let shared = &connection.shared;
    let budget = &shared.budget;
    let is_large = account == Account::LargeFrames;
    let arriving = if is_large {
        Account::ArrivingLargeFrames
    } else {
        Account::ArrivingFrames
    };
    let arrival = wait_in_socket(connection, reader, account, length);
    // No timeout applies to this wait, because a full socket is not the client's fault.
    let first = runtime::race(budget.charge(arriving, length), arrival).await;
    let began = runtime::coarse_now();
    let note_read = || {
        let time = runtime::coarse_now().since(began);
        connection.socket_buffer.note_read(length, time);
    };
    match first {
        Either::Left(charge) if is_large => {
            begin_frame(connection, length);
            while !read_while_fast(connection, reader, length).await? {
                shared.slow_large_frame.set(());
            }
            note_read();
            // If it left its account, a second frame that exceeds the pool could be read beside it.
            Ok(charge)
        }
        Either::Left(_arriving) => {
            begin_frame(connection, length);
            reader.buffer_frame(length).await.map_err(Error::of_frame)?;
            note_read();
            connection.liveness.reading.set(Reading::Serving);
            Ok(budget.charge(account, length).await)
        }
        Either::Right(result) => {
            result.map_err(Error::of_frame)?;
            let charge = budget.charge(account, length).await;
            // The end of a large or encrypted frame is still to come, and complete ones wait for it.
            begin_frame(connection, length);
            let mut slow_for = Duration::ZERO;
            while !read_while_fast(connection, reader, length).await? {
                slow_for += FILL_TIME_MAX;
                if slow_for >= shared.options.pressure_timeout && budget.has_waiters(account) {
                    return Err(Error::SlowWriter { length: length.0 });
                }
            }
            Ok(charge)
        }
    }
}

/// Waits until a frame may use `account` although it has not been read, which may never happen.
async fn wait_in_socket<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    account: Account,
    length: ByteCount,
) -> io::Result<()> {
    let budget = &connection.shared.budget;
    if length > IN_SOCKET_MAX.max(budget.limit(account)) {
        // Two such frames at once take far more than the pool, so fast senders take turns.
        connection.shared.slow_large_frame.changed().await;
    }
    // A socket's memory is outside the budget, so it does not grow while complete frames are stuck.
    drop(budget.charge(account, ByteCount::ZERO).await);
    if length <= IN_SOCKET_MAX {
        return Box::pin(connection.socket_buffer.fill(reader, length)).await;
    }
    let filling = connection.socket_buffer.fill_quickly(reader, IN_SOCKET_MAX);
    let is_fast = runtime::timeout(FILL_TIME_MAX, Box::pin(filling)).await;
    if is_fast.unwrap_or(Ok(false))? {
        return Ok(());
    }
    std::future::pending().await
}

/// Reads the rest of a frame. Returns `false` once it has been slow for [`FILL_TIME_MAX`].
async fn read_while_fast<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    length: ByteCount,
) -> Result<bool, Error> {
    loop {
        let before = connection.traffic.now().received;
        if let Ok(read) = runtime::timeout(FILL_TIME_MAX, reader.buffer_frame(length)).await {
            return read.map(|()| true).map_err(Error::of_frame);
        }
        if connection.traffic.now().received < before + IN_SOCKET_MAX.0 {
            return Ok(false);
        }
    }
}

pub(crate) fn begin_frame<S>(connection: &Connection<S>, length: ByteCount) {
    let since = runtime::coarse_now();
    let reading = &connection.liveness.reading;
    reading.set(Reading::Frame { since, length });
}
