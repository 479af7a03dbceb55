//! Holds a request back before it is read: while its connection is muted, and until the service has
//! admitted it under the client's quotas.
//!
//! A request waits in its socket, so it holds none of the memory that others need. If the node sees
//! its client close the connection, it is not executed, because the client has sent it again. A
//! connection that has carried `acks=0` is the exception, since its client never repeats anything.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, FrameReader, Payer, Stint};
use types::ByteCount;
use wire::api::ApiKey;
use wire::frame::LENGTH_SIZE;
use wire::header::RequestHeader;
use wire::primitive::Reader;

use crate::connection::Connection;
use crate::error::{Error, Refusal, RequestSummary};
use crate::liveness::Reading;
use crate::receiving::begin_frame;
use crate::service::{Arrival, Service};

/// The parts of a frame in which its header is sought. The second fits the longest client ID.
const HEAD_SIZES: [ByteCount; 2] = [ByteCount::kib(1), ByteCount::kib(34)];

/// The interval at which a muted connection looks whether its client is still there.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the frame whose `length` has been announced may be read, or the server drains.
pub(crate) async fn await_turn<S: Service>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    length: ByteCount,
) -> Result<(), Error> {
    let (session, service) = (&connection.session, &connection.shared.service);
    let size = read_head(connection, reader, length).await?;
    // A frame without a known key ends the connection.
    let head = reader.peek::<8>().filter(|_| length.0 >= 8);
    let Some([a, b, c, d, correlation_id @ ..]) = head else {
        return Ok(());
    };
    let request = RequestSummary {
        key: i16::from_be_bytes([a, b]),
        version: i16::from_be_bytes([c, d]),
        correlation_id: i32::from_be_bytes(correlation_id),
    };
    let Some(key) = ApiKey::from_wire(request.key) else {
        return Ok(());
    };
    let arrival = Arrival {
        key,
        size,
        session,
        poll_earlier: &|context| connection.window.poll_below(1, context),
        traffic: &connection.traffic,
    };
    let waiting = pin!(async {
        unmuted(&arrival).await?;
        if let Some(admitting) = service.admit(session, &arrival) {
            connection.gate.open(admitting.await?);
        }
        Ok(())
    });
    match runtime::race(connection.liveness.draining(), free_of_charge(waiting)).await {
        Either::Left(()) | Either::Right(Ok(())) => Ok(()),
        Either::Right(Err(refusal)) => Err(Error::Refused { request, refusal }),
    }
}

/// Keeps the client from paying for the checks during a wait, which could prolong its debt for ever.
fn free_of_charge<F: Future>(mut waiting: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut is_first = true;
    poll_fn(move |context| {
        let stint = (!std::mem::take(&mut is_first)).then(Stint::start);
        let polled = waiting.as_mut().poll(context);
        if let Some(stint) = stint.filter(|_| polled.is_pending()) {
            stint.end(&Payer::default());
        }
        polled
    })
}

/// Tells the session what the start of a frame says, and returns the size of the request's body.
async fn read_head<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    length: ByteCount,
) -> Result<ByteCount, Error> {
    for size in HEAD_SIZES {
        let end = LENGTH_SIZE + size.min(length).as_usize();
        begin_frame(connection, length);
        let arrived = reader.peek_at_least(end).await.map_err(Error::of_frame)?;
        connection.liveness.reading.set(Reading::Serving);
        let head = Bytes::copy_from_slice(arrived.get(LENGTH_SIZE..end).unwrap_or_default());
        if let Ok((header, body)) = RequestHeader::parse(&head) {
            (connection.session).note_client_id(header.client_id.as_deref());
            if header.key == ApiKey::Produce && acks(&header, &body) == Some(0) {
                connection.session.note_omitted_acks();
            }
            return Ok(ByteCount::from(length.as_usize() - head.len() + body.len()));
        }
    }
    Ok(length)
}

/// Reads the field `acks` from the start of a Produce request's body.
fn acks(header: &RequestHeader, body: &Bytes) -> Option<i16> {
    let mut reader = Reader::new(body, ByteCount::ZERO);
    if header.version >= 3 {
        let is_flexible = header.key.api().is_flexible(header.version);
        let _transactional_id = reader.nullable_text(is_flexible).ok()?;
    }
    reader.int16().ok()
}

async fn unmuted(arrival: &Arrival<'_>) -> Result<(), Refusal> {
    loop {
        let (now, until) = (runtime::now(), arrival.session.muted_until());
        if now >= until {
            return Ok(());
        }
        let check_at = now.after(CHECK_INTERVAL);
        runtime::sleep_until(check_at.min(until)).await;
        // No client times out during a shorter mute, and a half-closed one awaits its responses.
        if check_at < until && arrival.is_abandoned() {
            return Err(Refusal::OverQuota);
        }
    }
}
