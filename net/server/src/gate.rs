//! Holds a request back before it is read: while its connection is muted, and until the service has
//! admitted it under the client's quotas.
//!
//! A request waits in its socket, so it holds none of the memory that others need. If its client has
//! closed the connection by then, it is not executed, because the client has sent it again. A
//! connection that has carried `acks=0` is the exception, since its client never repeats anything.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, FrameReader, Payer, Stint, Traffic};
use types::{ByteCount, Principal};
use wire::api::ApiKey;
use wire::frame::LENGTH_SIZE;
use wire::header::RequestHeader;
use wire::primitive::Reader;

use crate::connection::{Connection, Pending};
use crate::error::{Error, Refusal, RequestSummary};
use crate::liveness::Reading;
use crate::receiving::begin_frame;
use crate::service::Service;
use crate::session::Session;
use crate::window::Window;

/// The parts of a frame in which its header is sought. The second fits the longest client ID.
const HEAD_SIZES: [ByteCount; 2] = [ByteCount::kib(1), ByteCount::kib(34)];

/// The interval at which a muted connection looks whether its client is still there.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request of which only the header has been read.
pub struct Arrival<'a> {
    pub key: ApiKey,
    /// The size of the body.
    pub size: ByteCount,
    session: &'a Session,
    window: &'a Window<Pending>,
    traffic: &'a Traffic,
}

impl Arrival<'_> {
    /// Returns whether the client would repeat its requests if the connection were closed.
    pub fn is_refusable(&self) -> bool {
        !self.session.omits_acks()
    }

    /// Returns whether the client has given up on the request. This makes a system call.
    pub fn is_abandoned(&self) -> bool {
        self.is_refusable() && self.traffic.has_peer_closed()
    }

    /// Waits until the connection's earlier requests have their responses.
    pub async fn await_earlier(&self) {
        self.window.wait_until_below(1).await;
    }
}

/// The service's permission to read a request.
pub struct Pass {
    /// Pays for the connection's own work from now on.
    pub payer: Payer,
    /// Returned to the service in [`crate::Request::admitted`].
    pub admitted: Box<dyn Any>,
}

/// The result of [`Service::admit`].
pub type Admitting<'a> = Pin<Box<dyn Future<Output = Result<Pass, Refusal>> + 'a>>;

/// A connection's state for quotas.
pub(crate) struct Gate {
    pub(crate) admitted: Cell<Option<Box<dyn Any>>>,
    payer: RefCell<Payer>,
    is_timed: Cell<bool>,
    /// Whether the payer only keeps the time of the handshake and login for the first request's.
    is_provisional: Cell<bool>,
}

impl Gate {
    pub(crate) fn new(has_quotas: bool) -> Self {
        let payer = has_quotas.then(|| Payer::timed(Principal::ANONYMOUS));
        Self {
            admitted: Cell::new(None),
            payer: RefCell::new(payer.unwrap_or_default()),
            is_timed: Cell::new(has_quotas),
            is_provisional: Cell::new(has_quotas),
        }
    }

    /// Runs one half of the connection, and counts the time that no request has counted.
    pub(crate) fn measure<F: Future>(
        &self,
        mut half: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let stint = self.is_timed.get().then(Stint::start);
            let polled = half.as_mut().poll(context);
            if let Some(stint) = stint {
                stint.end(&self.payer.borrow());
            }
            polled
        })
    }

    fn open(&self, Pass { payer, admitted }: Pass) {
        if self.is_provisional.take() {
            payer.add(self.payer.borrow().take_time());
        }
        self.is_timed.set(payer.is_timed());
        self.payer.replace(payer);
        self.admitted.set(Some(admitted));
    }
}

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
        window: &connection.window,
        traffic: &connection.traffic,
    };
    let waiting = pin!(async {
        unmuted(&arrival).await?;
        if let Some(admitting) = service.admit(session, &arrival) {
            connection.gate.open(admitting.await?);
        }
        Ok(())
    });
    match runtime::race(connection.liveness.draining(), waiting).await {
        Either::Left(()) | Either::Right(Ok(())) => Ok(()),
        Either::Right(Err(refusal)) => Err(Error::Refused { request, refusal }),
    }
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
        runtime::sleep_until(now.after(CHECK_INTERVAL).min(until)).await;
        if arrival.is_abandoned() {
            return Err(Refusal::OverQuota);
        }
    }
}
