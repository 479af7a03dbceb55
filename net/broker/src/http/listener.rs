//! Accepts and serves connections on the admin port.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::BytesMut;
use runtime::{
    Accepted, Chunk, ChunkWriter, Either, FrameReader, Listener, LogRateLimiter, Pacer, Permit,
    Queue, Semaphore, Task, TaskGroup,
};
use server::{Encryption, Ticket, Unauthenticated};
use types::ByteCount;

use super::console::accepts_partial;
use super::login::{Peer, is_login_required};
use super::pages::{Page, Pages, Visit};
use super::protocol::{HttpRequest, Parsed, Part, REQUEST_SIZE_MAX, Response, parse};
use super::relay::Written;

/// The maximum number of open connections. It allows for the idle ones that load balancers keep.
pub(crate) const CONNECTIONS_MAX: u64 = 256;

/// The time limit for each of these: receiving and authenticating a request, building a page, and
/// sending it.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for a console query, which may wait for others and involve several nodes.
const QUERY_TIMEOUT: Duration = Duration::from_mins(1);

/// The memory limit for TLS handshakes.
const HANDSHAKES_SIZE_MAX: ByteCount = ByteCount::mib(4);

/// The time that a client has to close the connection after the response is sent.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of metrics pages, and separately of health pages, that are built
/// concurrently. Each build visits every partition.
const BUILDS_MAX: u64 = 2;

/// The memory limit for large response bodies that clients have not read yet.
const BODIES_SIZE_MAX: ByteCount = ByteCount::mib(8);

const NO_PROXY_PROTOCOL: &str =
    "the admin port takes no PROXY protocol header; turn it off for this port in the load balancer";

/// The pages, with limits on those whose size grows with the number of partitions.
struct Site {
    pages: Rc<Pages>,
    metrics: Semaphore,
    health: Semaphore,
    bodies: Semaphore,
    tls: Option<Arc<dyn Encryption>>,
    warnings: LogRateLimiter,
    pacer: Pacer,
    unauthenticated: Unauthenticated,
}

/// What a response holds until it has been written: the permit for a large page's memory, or the
/// thread that built a console's document.
type Held = (Option<Permit>, Option<Written>);

impl Site {
    fn warn(&self, client: SocketAddr, reason: &dyn fmt::Display) {
        if self.warnings.is_due() {
            tracing::warn!(%client, %reason, "an admin connection was closed");
        }
    }

    async fn respond(
        &self,
        request: &HttpRequest,
        peer: &Peer,
        ticket: &Ticket,
    ) -> io::Result<(Response, Held)> {
        let visit = match self.pages.admit(request, peer).await {
            Ok(visit) => visit,
            Err(refusal) => return Ok((refusal, Held::default())),
        };
        let Some(visitor) = visit.visitor.clone() else {
            return self.build(request, visit).await;
        };
        ticket.finish();
        let built = self.build(request, visit).await?;
        // A query can take a minute, in which its credential may be withdrawn.
        if peer.has_lost_trust(self.tls.as_deref()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(match visitor.review(self.pages.shard()) {
            Ok(()) => built,
            Err(refusal) => (refusal, Held::default()),
        })
    }

    async fn build(&self, request: &HttpRequest, visit: Visit) -> io::Result<(Response, Held)> {
        match within(STEP_TIMEOUT, self.page(request, visit)).await? {
            (Page::Ready(response), memory) => Ok((response, (memory, None))),
            (Page::Console(query, visitor), _) => {
                // A query must not outlive its token.
                let left = visitor.expires.map(|end| end.since(runtime::now()));
                let limit = left.map_or(QUERY_TIMEOUT, |it| it.min(QUERY_TIMEOUT));
                let is_partial = accepts_partial(&request.query);
                let served = self.pages.serve_console(query, is_partial, &visitor.caller);
                let served = within(limit, served);
                let (response, written) = served.await?.ok_or(io::ErrorKind::BrokenPipe)?;
                Ok((response, (None, Some(written))))
            }
        }
    }

    /// Builds a page. If the body is large, also returns the permit for its memory.
    async fn page(&self, request: &HttpRequest, visit: Visit) -> (Page, Option<Permit>) {
        let _permit = match request.path.as_str() {
            "/metrics" | "/metrics/kafka" | "/api/live" => self.metrics.acquire(1).await,
            "/healthz" => self.health.acquire(1).await,
            _ => return (self.pages.page(request, visit).await, None),
        };
        let page = self.pages.page(request, visit).await;
        let memory = match &page {
            Page::Ready(response) if response.body.len() > REQUEST_SIZE_MAX => {
                let size = ByteCount::of(&response.body).min(BODIES_SIZE_MAX);
                Some(self.bodies.acquire(size.0).await)
            }
            Page::Ready(_) | Page::Console(..) => None,
        };
        (page, memory)
    }
}

/// The admin port of a node. Dropping it closes the port.
pub(crate) struct Admin {
    address: SocketAddr,
    _serving: Task<()>,
}

impl Admin {
    /// Binds the admin port and serves it until the result is dropped.
    pub(crate) async fn listen(
        pages: Rc<Pages>,
        address: SocketAddr,
        tls: Option<Arc<dyn Encryption>>,
    ) -> io::Result<Self> {
        let listener = runtime::bind_retrying(address, &[]).await?;
        let address = listener.local_addr();
        let site = Site {
            pages,
            metrics: Semaphore::new(BUILDS_MAX),
            health: Semaphore::new(BUILDS_MAX),
            bodies: Semaphore::new(BODIES_SIZE_MAX.0),
            tls,
            warnings: LogRateLimiter::default(),
            pacer: Pacer::new(),
            unauthenticated: Unauthenticated::new(HANDSHAKES_SIZE_MAX, STEP_TIMEOUT),
        };
        let serving = runtime::spawn(Queue::Background, serve(Rc::new(site), listener));
        Ok(Self {
            address,
            _serving: serving,
        })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

async fn serve(site: Rc<Site>, listener: Listener) {
    let connections = TaskGroup::new();
    let permits = Semaphore::new(CONNECTIONS_MAX);
    let is_secured = site.tls.is_some() || is_login_required(&site.pages.shard().config);
    loop {
        if is_secured && permits.available() == 0 {
            site.unauthenticated.evict_oldest();
        }
        let permit = permits.acquire(1).await;
        let accepted = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::error!(%error, "the admin port failed");
                return;
            }
        };
        let (site, ticket) = (Rc::clone(&site), site.unauthenticated.enter());
        connections.spawn(Queue::Background, async move {
            let serving = Box::pin(serve_connection(&site, accepted, &ticket));
            if let Either::Right(Err(error)) = runtime::race(ticket.ended(), serving).await {
                tracing::debug!(%error, "an admin connection failed");
            }
            drop(permit);
        });
    }
}

async fn serve_connection(site: &Site, accepted: Accepted, ticket: &Ticket) -> io::Result<()> {
    let address = accepted.peer_addr();
    let (mut reader, mut writer) = accepted.into_connection()?.split();
    if wire::proxy::begins_header(reader.peek_bytes().await?) {
        site.warn(address, &NO_PROXY_PROTOCOL);
        let refusal = Response::text("400 Bad Request", format!("{NO_PROXY_PROTOCOL}\n"));
        for piece in refusal.into_pieces(Part::Whole) {
            writer.queue(Chunk::Memory(piece));
        }
        return close(reader, writer, ()).await;
    }
    let mut peer = Peer {
        address,
        is_encrypted: site.tls.is_some(),
        certificate: None,
    };
    if let Some(tls) = &site.tls {
        let shaking = server::handshake(&**tls, &mut reader, &mut writer, ticket, &site.pacer);
        match Box::pin(shaking).await {
            Ok(certificate) => peer.certificate = certificate,
            Err(server::Error::Io(error)) => return Err(error),
            Err(reason) => {
                site.warn(address, &reason);
                return close(reader, writer, ()).await;
            }
        }
    }
    let (response, part, held) = match read_request(&mut reader).await? {
        Ok(request) => {
            let (response, held) = Box::pin(site.respond(&request, &peer, ticket)).await?;
            (response, request.part, held)
        }
        Err(refusal) => (refusal, Part::Whole, Held::default()),
    };
    for piece in response.into_pieces(part) {
        writer.queue(Chunk::Memory(piece));
    }
    close(reader, writer, held).await
}

/// Reads a request, or returns the response to one that is not acceptable.
async fn read_request(reader: &mut FrameReader) -> io::Result<Result<HttpRequest, Response>> {
    let mut request = BytesMut::new();
    loop {
        let bytes = reader.bytes().await?;
        request.extend_from_slice(&bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        let (status, text) = match parse(&request) {
            Parsed::Partial => continue,
            Parsed::Complete(request) => return Ok(Ok(request)),
            Parsed::MethodNotAllowed => ("405 Method Not Allowed", "only GET and HEAD\n"),
            Parsed::TooLarge => (
                "431 Request Header Fields Too Large",
                "the request header is too long\n",
            ),
            Parsed::Malformed => (
                "400 Bad Request",
                "not HTTP: this is the admin port; Kafka clients must use another port\n",
            ),
        };
        return Ok(Err(Response::text(status, text)));
    }
}

/// Sends what is queued, releases what was held for it, and closes the connection.
async fn close<T>(mut reader: FrameReader, writer: ChunkWriter, held: T) -> io::Result<()> {
    within(STEP_TIMEOUT, writer.close()).await??;
    drop(held);
    // Drain any unread input, such as a request body. Closing a socket with unread data makes the
    // kernel reset the connection, and the client could lose the response.
    let drained = async { while let Ok(Some(_)) = reader.bytes().await {} };
    let _waited = runtime::timeout(LINGER_TIMEOUT, drained).await;
    Ok(())
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> io::Result<T> {
    let result = runtime::timeout(limit, Box::pin(work)).await;
    result.map_err(|_| io::ErrorKind::TimedOut.into())
}
