//! Reads the PROXY protocol header of a new connection, on the shard that accepts it.
//!
//! The header precedes the connection limits, because they count by the client's address. The
//! connections that wait for a header therefore have limits of their own.

use std::io::ErrorKind::UnexpectedEof;
use std::net::IpAddr;
use std::time::Duration;

use runtime::{Accepted, Either, FrameReader, Permit, Semaphore};
use types::ByteCount;
use wire::proxy::{self, Addresses};

use crate::endpoint::Endpoint;
use crate::error::{Error, ProxyError};
use crate::unauthenticated::{Ticket, Unauthenticated};

/// The time that a proxy has for its header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The time after which a connection must give up its place to a newer one. Until then, a burst
/// waits in the kernel's accept queue.
const PATIENCE: Duration = Duration::from_secs(1);

/// The maximum number of waiting connections from proxies, and separately from other addresses, which
/// thus cannot crowd the proxies out.
const PROXIES_MAX: u64 = 256;
const STRANGERS_MAX: u64 = 16;

/// The connections of a node that have yet to send their header.
pub struct ProxyGate {
    proxies: Semaphore,
    strangers: Semaphore,
    waiting: Unauthenticated,
}

/// A connection's place in the [`ProxyGate`]. Keep it until the connection is admitted or closed.
pub struct ProxyPlace {
    /// `None` for a stranger that finds no room.
    permit: Option<Permit>,
    /// `None` for a stranger.
    ticket: Option<Ticket>,
}

impl ProxyGate {
    /// The most descriptors that the connections in the gate hold.
    pub const DESCRIPTORS_MAX: u64 = PROXIES_MAX + STRANGERS_MAX;

    /// Finds a place for a connection from `peer`. Only a proxy waits for one.
    pub async fn enter(&self, endpoint: &Endpoint, peer: IpAddr) -> ProxyPlace {
        if !endpoint.proxies.iter().any(|it| it.contains(peer)) {
            return ProxyPlace {
                permit: self.strangers.try_acquire(1),
                ticket: None,
            };
        }
        let make_room = async {
            let oldest = self.waiting.oldest().unwrap_or_else(runtime::now);
            runtime::sleep_until(oldest.after(PATIENCE)).await;
            self.waiting.evict_oldest();
        };
        let permit = match runtime::race(self.proxies.acquire(1), make_room).await {
            Either::Left(permit) => permit,
            Either::Right(()) => self.proxies.acquire(1).await,
        };
        ProxyPlace {
            permit: Some(permit),
            ticket: Some(self.waiting.enter()),
        }
    }
}

impl Default for ProxyGate {
    fn default() -> Self {
        Self {
            proxies: Semaphore::new(PROXIES_MAX),
            strangers: Semaphore::new(STRANGERS_MAX),
            // The size of a header is limited, so no memory is charged.
            waiting: Unauthenticated::new(ByteCount::ZERO, HEADER_TIMEOUT),
        }
    }
}

impl ProxyPlace {
    /// Returns whether the connection will be closed without any wait.
    pub fn is_refused(&self) -> bool {
        self.permit.is_none()
    }

    /// Consumes the header of a connection. One that closes without sending anything, such as a
    /// health check, fails with [`Error::Io`].
    pub(crate) async fn read_header(
        &self,
        accepted: Accepted,
    ) -> Result<(Accepted, Option<Addresses>), Error> {
        let (mut reader, writer) = accepted.into_connection()?.split();
        let Some(ticket) = &self.ticket else {
            return Err(self.refuse_stranger(&mut reader).await);
        };
        let addresses = match runtime::race(take_header(&mut reader), ticket.ended()).await {
            Either::Left(taken) => taken?,
            Either::Right(_) => return Err(ProxyError::TimedOut.into()),
        };
        ticket.finish();
        Ok((Accepted::reunite(reader, writer).await?, addresses))
    }

    /// Waits briefly for the first bytes, which only decide what is logged.
    async fn refuse_stranger(&self, reader: &mut FrameReader) -> Error {
        if self.is_refused() {
            return ProxyError::Stranger.into();
        }
        match runtime::timeout(PATIENCE, reader.peek_bytes()).await {
            Ok(Err(error)) => error.into(),
            Ok(Ok([])) => Error::Io(UnexpectedEof.into()),
            Ok(Ok(first)) if proxy::begins_header(first) => ProxyError::Untrusted.into(),
            Ok(Ok(_)) | Err(_) => ProxyError::Stranger.into(),
        }
    }
}

async fn take_header(reader: &mut FrameReader) -> Result<Option<Addresses>, Error> {
    let mut seen = 0;
    loop {
        let bytes = reader.peek_at_least(seen + 1).await?;
        match bytes.len() {
            0 => return Err(Error::Io(UnexpectedEof.into())),
            count if count == seen => return Err(ProxyError::Truncated.into()),
            count => seen = count,
        }
        if let Some(header) = proxy::parse(bytes).map_err(ProxyError::Invalid)? {
            reader.skip(header.size);
            return Ok(header.addresses);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use bytes::Bytes;
    use runtime::sim::Simulation;
    use runtime::{Chunk, Listener, Queue};

    use super::*;

    const PROXY: [u8; 4] = [127, 0, 0, 1];
    const STRANGER: [u8; 4] = [127, 0, 0, 2];

    fn endpoint() -> Endpoint {
        Endpoint {
            proxies: vec!["127.0.0.1".parse().unwrap()],
            ..Endpoint::default()
        }
    }

    /// Sends one byte after each pause, and returns the error and the time until it.
    async fn trickle(bytes: &'static [u8], pause: Duration) -> (Option<String>, Duration) {
        let listener = Listener::bind(SocketAddr::from((PROXY, 0))).unwrap();
        let client = runtime::connect(listener.local_addr()).await.unwrap();
        let _sending = runtime::spawn(Queue::Latency, async move {
            let (_reader, mut writer) = client.split();
            for byte in bytes.chunks(1) {
                runtime::sleep(pause).await;
                writer.queue(Chunk::Memory(Bytes::from_static(byte)));
                writer.flush().await.unwrap();
            }
            std::future::pending::<()>().await;
        });
        let accepted = listener.accept().await.unwrap();
        let place = ProxyGate::default().enter(&endpoint(), PROXY.into()).await;
        let began = runtime::now();
        let error = Box::pin(place.read_header(accepted)).await.err();
        (error.map(|it| it.to_string()), runtime::now().since(began))
    }

    #[test]
    fn a_header_may_arrive_in_pieces_but_not_forever() {
        Simulation::new(1).block_on(async {
            let header = b"PROXY UNKNOWN\r\n";
            assert_eq!(trickle(header, Duration::from_millis(100)).await.0, None);
            let (error, took) = trickle(header, Duration::from_millis(900)).await;
            assert_eq!(error, Some(ProxyError::TimedOut.to_string()));
            assert_eq!(took.as_secs_f32().round().to_string(), "10");
        });
    }

    #[test]
    fn strangers_take_no_place_of_a_proxy_and_a_silent_proxy_makes_room() {
        Simulation::new(1).block_on(async {
            let (gate, endpoint, began) = (ProxyGate::default(), endpoint(), runtime::now());
            let mut places = Vec::new();
            for _ in 0..PROXIES_MAX {
                places.push(gate.enter(&endpoint, PROXY.into()).await);
                places.push(gate.enter(&endpoint, STRANGER.into()).await);
            }
            let held = places.iter().filter(|it| it.permit.is_some()).count();
            assert_eq!(u64::try_from(held), Ok(ProxyGate::DESCRIPTORS_MAX));
            assert!(runtime::now().since(began) < PATIENCE);

            let oldest = places.swap_remove(0);
            let _closing = runtime::spawn(Queue::Latency, async move {
                oldest.ticket.as_ref().unwrap().ended().await;
                drop(oldest);
            });
            gate.enter(&endpoint, PROXY.into()).await;
            assert_eq!(runtime::now().since(began).as_secs(), PATIENCE.as_secs());
        });
    }
}
