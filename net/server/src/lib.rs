//! The Kafka connection server: it accepts connections, reads requests, and writes responses in
//! order.
//!
//! The crate knows nothing about topics. The broker implements [`Service`] to handle the requests.
//!
//! ```text
//!  shard 0      Acceptor ── enforces the total and per-address limits by closing
//!                  │ Accepted + ConnectionPermit, to the shard with the fewest connections
//!  every shard  Server::serve
//!                  │
//!                reading half ── one task                     writing half ── one task
//!                  wait for a window slot     window.rs         await the oldest reply
//!                  read the frame's length                      coalesce headers and small chunks
//!                  reserve memory             receiving.rs      pass large chunks and file ranges on
//!                  read the frame and header                    flush when nothing more is ready
//!                  Service::call              service.rs
//!                  └─ Reply ──► [ window ] ───────────────────► the client
//! ```
//!
//! The reading half handles every frame that has already arrived before the writing half runs, so
//! requests that arrive together get their responses in one write. The server itself needs no task,
//! timer or allocation for a request that arrives in one piece.
//!
//! A service can move a connection to the shard that does its work ([`Session::move_to`]). The
//! server stops reading and completes the requests it has read. It then hands over the socket, the
//! session and any buffered bytes as an [`IncomingConnection`].
//!
//! A service can also mute a connection ([`Session::mute`]), which delays reading its next request,
//! and make each request wait for a quota (`gate.rs`). The [`quota`] module computes the throttle time.
//!
//! Invariants, with the module that enforces each:
//! 1. Responses are sent in request order (`window.rs`).
//! 2. A connection has at most `requests_max` requests in flight and builds at most one response at
//!    a time (`window.rs`, `writing.rs`).
//! 3. A frame is charged to the shard's memory budget before it is received. The decoded request
//!    and the response are charged before they are built (`memory.rs`, `reservation.rs`).
//! 4. A connection that makes no progress and is not waiting for the server is closed
//!    (`liveness.rs`) and logged (`report.rs`).
//! 5. A connection yields to others after at most one window of requests, one piece of a response,
//!    or the runtime's time slice (`reading.rs`, `writing.rs`).
//! 6. Every future in this crate can be dropped at any time. That closes the connection and
//!    releases its memory and its counts.
//! 7. On a secured [`Endpoint`], a connection has limited time and memory until it has
//!    authenticated (`unauthenticated.rs`). Its TLS handshake precedes both halves
//!    (`handshake.rs`).
//! 8. On a SASL listener, the service sees only ApiVersions before the client has authenticated,
//!    and nothing after its session has expired (`login.rs`).
//! 9. A listener with [`Endpoint::proxies`] serves only those addresses, and only after their PROXY
//!    protocol header. Everything else sees the client that the header names (`proxy.rs`).

mod account;
mod admission;
mod authenticator;
mod clients;
mod connection;
mod endpoint;
mod error;
mod first_batches;
mod gate;
mod handshake;
mod ip_range;
mod listener;
mod liveness;
mod login;
mod memory;
mod metrics;
mod options;
mod proxy;
pub mod quota;
mod reading;
mod receiving;
mod rejected_batches;
mod report;
mod reservation;
mod seats;
mod server;
mod service;
mod session;
mod socket_buffer;
mod timing;
mod unauthenticated;
mod usage;
mod window;
mod writing;

pub use admission::{ConnectionBounds, ConnectionPermit};
pub use authenticator::{Authenticator, CERTIFICATE_LOGIN, LoginFuture, LoginPolicy};
pub use clients::{ClientKey, ClientLoad, Clients, Grouping, Rates};
pub use endpoint::{Encryption, Endpoint};
pub use error::{Error, LoginError, ProxyError, Refusal, RequestSummary};
pub use first_batches::FirstBatches;
pub use handshake::{ClientCertificate, handshake};
pub use ip_range::{InvalidIpRange, IpRange};
pub use listener::{Acceptor, AcceptorMetrics};
pub use metrics::{ApiMetrics, Metrics};
pub use options::ServerOptions;
pub use proxy::{ProxyGate, ProxyPlace};
pub use rejected_batches::RejectedBatches;
pub use reservation::{Reservation, ResponseBudget};
pub use runtime::Pacer;
pub use server::{IncomingConnection, Served, Server};
pub use service::{
    Admitting, Arrival, DeferredReply, Outcome, Pass, Reply, Request, Response, Service,
};
pub use session::{ClientSoftware, Session};
pub use unauthenticated::{Ended, Ticket, Unauthenticated};
pub use usage::Counts;
