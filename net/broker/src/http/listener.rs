//! Accepts and serves connections on the admin port.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use runtime::{Accepted, Chunk, Listener, Permit, Queue, Semaphore, Task, TaskGroup};
use types::ByteCount;

use super::pages::{Page, Pages};
use super::protocol::{HttpRequest, Parsed, Part, REQUEST_SIZE_MAX, Response, parse};

/// The maximum number of open connections. It allows for the idle ones that load balancers keep.
pub(crate) const CONNECTIONS_MAX: u64 = 256;

/// The time limit for a whole connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that a client has to close the connection after the response is sent.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of metrics pages, and separately of health pages, that are built
/// concurrently. Each build visits every partition.
const BUILDS_MAX: u64 = 2;

/// The memory limit for large response bodies that clients have not read yet.
const BODIES_SIZE_MAX: ByteCount = ByteCount::mib(8);

/// The pages, with limits on those whose size grows with the number of partitions.
struct Site {
    pages: Pages,
    metrics: Semaphore,
    health: Semaphore,
    bodies: Semaphore,
}

impl Site {
    /// Builds a page. If the body is large, also returns the permit for its memory.
    async fn page(&self, http_request: &HttpRequest, peer: IpAddr) -> (Page, Option<Permit>) {
        let _permit = match http_request.path.as_str() {
            "/metrics" | "/metrics/kafka" | "/api/live" => self.metrics.acquire(1).await,
            "/healthz" => self.health.acquire(1).await,
            _ => return (self.pages.page(http_request, peer).await, None),
        };
        let page = self.pages.page(http_request, peer).await;
        let memory = match &page {
            Page::Ready(response) if response.body.len() > REQUEST_SIZE_MAX => {
                let size = ByteCount::of(&response.body).min(BODIES_SIZE_MAX);
                Some(self.bodies.acquire(size.0).await)
            }
            Page::Ready(_) | Page::Console(_) => None,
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
    pub(crate) async fn listen(pages: Pages, address: SocketAddr) -> std::io::Result<Self> {
        let listener = runtime::bind_retrying(address).await?;
        let address = listener.local_addr();
        let site = Site {
            pages,
            metrics: Semaphore::new(BUILDS_MAX),
            health: Semaphore::new(BUILDS_MAX),
            bodies: Semaphore::new(BODIES_SIZE_MAX.0),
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
    loop {
        let permit = permits.acquire(1).await;
        let accepted = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::error!(%error, "the admin port failed");
                return;
            }
        };
        let site = Rc::clone(&site);
        connections.spawn(Queue::Background, async move {
            let served = runtime::timeout(
                CONNECTION_TIMEOUT,
                Box::pin(serve_connection(&site, accepted)),
            )
            .await;
            if let Ok(Err(error)) = served {
                tracing::debug!(%error, "an admin connection failed");
            }
            drop(permit);
        });
    }
}

async fn serve_connection(site: &Site, accepted: Accepted) -> std::io::Result<()> {
    let peer = accepted.peer_addr().ip();
    let connection = accepted.into_connection()?;
    let (mut reader, mut writer) = connection.split();
    let mut request = BytesMut::new();
    let (response, part, memory) = loop {
        let Some(bytes) = reader.bytes().await? else {
            return Ok(());
        };
        request.extend_from_slice(&bytes);
        let refusal = match parse(&request) {
            Parsed::Partial => continue,
            Parsed::Complete(http_request) => match site.page(&http_request, peer).await {
                (Page::Ready(response), memory) => break (response, http_request.part, memory),
                (Page::Console(query), _) => {
                    let accepted = Accepted::reunite(reader, writer).await?;
                    if let Some(stream) = accepted.into_stream()? {
                        site.pages.serve_console(query, stream, http_request.part);
                    }
                    return Ok(());
                }
            },
            Parsed::MethodNotAllowed => {
                Response::text("405 Method Not Allowed", "only GET and HEAD\n")
            }
            Parsed::TooLarge => {
                let status = "431 Request Header Fields Too Large";
                Response::text(status, "the request header is too long\n")
            }
            Parsed::Malformed => Response::text(
                "400 Bad Request",
                "not HTTP: this is the admin port; Kafka clients must use another port\n",
            ),
        };
        break (refusal, Part::Whole, None);
    };
    for piece in response.into_pieces(part) {
        writer.queue(Chunk::Memory(piece));
    }
    writer.close().await?;
    drop(memory);
    // Drain any unread input, such as a request body. Closing a socket with unread data makes the
    // kernel reset the connection, and the client could lose the response.
    let drained = async { while let Ok(Some(_)) = reader.bytes().await {} };
    let _waited = runtime::timeout(LINGER_TIMEOUT, drained).await;
    Ok(())
}
