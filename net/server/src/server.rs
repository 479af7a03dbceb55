//! Serves the connections of one shard, enforces their timeouts, and shuts them down.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{
    Accepted, ChunkWriter, Either, FrameReader, LogRateLimiter, Pacer, Queue, Stopwatch, Task,
    Watch,
};
use types::{Monotonic, ShardId};
use wire::proxy::Addresses;

use crate::authenticator::CERTIFICATE_LOGIN;
use crate::clients::Clients;
use crate::connection::{Connection, Gate, Shared};
use crate::endpoint::Endpoint;
use crate::error::{Error, LoginError};
use crate::handshake::handshake;
use crate::liveness::{ConnectionStatus, Liveness, Reading};
use crate::memory::Budget;
use crate::metrics::Metrics;
use crate::options::ServerOptions;
use crate::proxy::ProxyPlace;
use crate::reading::{ReadEnd, read_requests};
use crate::report::Reports;
use crate::reservation::ResponseBudget;
use crate::service::Service;
use crate::session::Session;
use crate::socket_buffer::{SocketAllowance, SocketBuffer};
use crate::unauthenticated::{Ticket, Unauthenticated};
use crate::window::Window;
use crate::writing::write_responses;

/// A connection being handed to a shard. It is either new or moving from another shard with its
/// session.
#[derive(Debug)]
pub struct IncomingConnection {
    accepted: Accepted,
    /// The ends of the client's connection. Behind a proxy, they are not those of the socket.
    addresses: Addresses,
    /// `None` for a new connection.
    session: Option<Session>,
    /// The listener of a new connection, unless it is the default one.
    endpoint: Option<Arc<Endpoint>>,
}

impl IncomingConnection {
    /// Wraps a newly accepted connection. The result is boxed to keep the serving task small.
    pub fn new(accepted: Accepted) -> Box<Self> {
        Box::new(Self {
            addresses: Addresses {
                source: accepted.peer_addr(),
                destination: accepted.local_addr(),
            },
            accepted,
            session: None,
            endpoint: None,
        })
    }

    /// Wraps a connection that the given listener has accepted.
    pub fn on(accepted: Accepted, endpoint: Arc<Endpoint>) -> Box<Self> {
        let mut incoming = Self::new(accepted);
        incoming.endpoint = Some(endpoint);
        incoming
    }

    /// Returns the client's address, as [`Session::peer`] does.
    pub fn peer_addr(&self) -> SocketAddr {
        self.addresses.source
    }

    /// Detaches a connection from its shard. Every request read so far must have been completed.
    async fn detach(
        session: &Session,
        reader: FrameReader,
        writer: ChunkWriter,
    ) -> Result<Self, Error> {
        Ok(Self {
            accepted: Accepted::reunite(reader, writer).await?,
            addresses: Addresses {
                source: session.peer(),
                destination: session.local(),
            },
            session: Some(session.moved()),
            endpoint: None,
        })
    }
}

const _: () = {
    const fn sendable<T: Send>() {}
    sendable::<IncomingConnection>();
};

/// The reason a shard stopped serving a connection.
#[derive(Debug)]
pub enum Served {
    /// The connection was closed.
    Ended,
    /// The connection must be handed to another shard.
    Moves {
        to: ShardId,
        incoming: Box<IncomingConnection>,
    },
}

/// Bounds on the interval between sweeps for timed-out connections.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(10);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The maximum time to wait for a client to notice that its connection has been closed.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Serves the connections of one shard.
pub struct Server<S: Service> {
    shared: Rc<Shared<S>>,
    connections: Rc<Connections<S>>,
    /// Aborts timed-out connections. The task is cancelled when the server is dropped.
    _sweeper: Task<()>,
}

/// The open connections, keyed by a serial number.
struct Connections<S> {
    open: RefCell<BTreeMap<u64, Rc<Connection<S>>>>,
    count: Watch<usize>,
    next_number: Cell<u64>,
    is_stopping: Watch<bool>,
}

impl<S: Service> Server<S> {
    /// Creates a server on the calling shard.
    pub fn new(service: Rc<S>, options: ServerOptions) -> Self {
        let shared = Rc::new(Shared {
            service,
            budget: Budget::new(options.memory_max),
            socket_allowance: SocketAllowance::for_pool(options.memory_max),
            slow_large_frame: Watch::new(()),
            metrics: RefCell::new(Metrics::default()),
            unauthenticated: Unauthenticated::new(
                options.authentication_memory_max,
                options.authentication_timeout,
            ),
            pacer: Pacer::new(),
            clients: Rc::default(),
            idle_timeout: Rc::new(Cell::new(options.idle_timeout)),
            options,
            reports: Reports::default(),
            slow_requests: LogRateLimiter::default(),
        });
        let connections = Rc::new(Connections {
            open: RefCell::new(BTreeMap::new()),
            count: Watch::new(0),
            next_number: Cell::new(0),
            is_stopping: Watch::new(false),
        });
        let sweeper = sweep(Rc::clone(&shared), Rc::clone(&connections));
        let sweeper = runtime::spawn(Queue::Background, sweeper);
        Self {
            shared,
            connections,
            _sweeper: sweeper,
        }
    }

    /// Reads the header of a new connection on a listener that requires the PROXY protocol. Returns
    /// `None` if the connection was closed, which has been counted and logged.
    pub async fn read_proxy_header(
        &self,
        accepted: Accepted,
        endpoint: Arc<Endpoint>,
        place: &ProxyPlace,
    ) -> Option<Box<IncomingConnection>> {
        let (peer, local) = (accepted.peer_addr(), accepted.local_addr());
        match place.read_header(accepted).await {
            Ok((accepted, addresses)) => {
                let mut incoming = IncomingConnection::on(accepted, endpoint);
                incoming.addresses = addresses.unwrap_or(incoming.addresses);
                Some(incoming)
            }
            Err(error) => {
                let session = Session::new(peer, local, runtime::now()).on(endpoint);
                self.shared.reports.note(&session, &error);
                let mut metrics = self.shared.metrics.borrow_mut();
                metrics.opened += 1;
                *metrics.broken.entry(error.label()).or_default() += 1;
                None
            }
        }
    }

    /// Serves a connection until it ends or moves to another shard.
    ///
    /// Run this in its own task. Dropping the future aborts the connection.
    ///
    /// Fails unless the client closed the connection between two requests or the server drained it.
    /// The error has already been counted and logged, so the caller can ignore it.
    pub async fn serve(&self, incoming: Box<IncomingConnection>) -> Result<Served, Error> {
        if self.connections.is_stopping.get() {
            if incoming.session.is_some() {
                Box::pin(close_gracefully(incoming.accepted)).await?;
            }
            return Err(Error::Shutdown);
        }
        let result = self.serve_incoming(incoming).await;
        let mut metrics = self.shared.metrics.borrow_mut();
        match &result {
            Ok(Served::Ended) => metrics.ended += 1,
            Ok(Served::Moves { .. }) => metrics.moved += 1,
            Err(error) => *metrics.broken.entry(error.label()).or_default() += 1,
        }
        result
    }

    async fn serve_incoming(&self, incoming: Box<IncomingConnection>) -> Result<Served, Error> {
        let (connection, reader, writer) = self.adopt(*incoming)?;
        let session = Rc::clone(&connection.session);
        let _listed = self.shared.clients.list(&session);
        let served = if connection.ticket.is_some() {
            Box::pin(serve_secured(&self.connections, connection, reader, writer)).await
        } else {
            serve_connection(&self.connections, connection, reader, writer).await
        };
        if let Err(error) = &served {
            self.shared.reports.note(&session, error);
            if error.is_client_error() || matches!(error, Error::Login(LoginError::Failed)) {
                session.usage().note_error(error.label());
            }
        }
        // The connection may have failed while it was about to move.
        if !matches!(served, Ok(Served::Moves { .. })) {
            self.shared.report_end(&session);
            (self.shared.clients).note_closed(&session, runtime::coarse_now());
        }
        served
    }

    /// Registers the connection with this shard.
    fn adopt(
        &self,
        incoming: IncomingConnection,
    ) -> Result<(Rc<Connection<S>>, FrameReader, ChunkWriter), Error> {
        let IncomingConnection {
            accepted,
            addresses,
            session,
            endpoint,
        } = incoming;
        let is_secured = endpoint.as_ref().is_some_and(|it| it.is_secured());
        let session = session.unwrap_or_else(|| {
            self.shared.metrics.borrow_mut().opened += 1;
            let session = Session::new(addresses.source, addresses.destination, runtime::now());
            match endpoint {
                Some(endpoint) => session.on(endpoint),
                None => session,
            }
        });
        let socket = accepted.into_connection();
        let socket = socket.inspect_err(|_| self.shared.report_end(&session))?;
        let connection = Rc::new(Connection {
            traffic: socket.traffic(),
            shared: Rc::clone(&self.shared),
            liveness: Liveness::new(runtime::now()),
            gate: Gate::new(self.shared.service.has_quotas()),
            session: Rc::new(session),
            budget: ResponseBudget::new(Rc::clone(&self.shared.budget)),
            window: Window::new(self.shared.options.requests_max),
            socket_buffer: SocketBuffer::new(self.shared.socket_allowance.clone()),
            stalled_until: Cell::new(Monotonic::ZERO),
            ticket: is_secured.then(|| self.shared.unauthenticated.enter()),
            request_began: Cell::new(Monotonic::ZERO),
            stopwatch: Stopwatch::default(),
        });
        let (mut reader, writer) = socket.split();
        reader.limit_read_ahead_while(Rc::clone(self.shared.budget.contention()));
        Ok((connection, reader, writer))
    }

    /// Returns the connections that have not authenticated yet.
    pub fn unauthenticated(&self) -> &Unauthenticated {
        &self.shared.unauthenticated
    }

    /// Returns the queue in which this shard computes handshakes.
    pub fn pacer(&self) -> &Pacer {
        &self.shared.pacer
    }

    pub fn clients(&self) -> &Rc<Clients> {
        &self.shared.clients
    }

    /// Returns the time after which an idle connection is closed, which the caller may change.
    pub fn idle_timeout(&self) -> &Rc<Cell<Duration>> {
        &self.shared.idle_timeout
    }

    /// Returns a snapshot of the metrics.
    pub fn metrics(&self) -> Metrics {
        let mut metrics = self.shared.metrics.borrow().clone();
        metrics.connections = u64::try_from(self.connections.count.get()).unwrap_or(u64::MAX);
        metrics.memory_held = self.shared.budget.held();
        metrics
    }

    /// Returns a function that at once ends every session to which the service objects.
    pub fn reviewer(&self) -> Box<dyn Fn()> {
        // The service keeps the function, and the connections keep the service.
        let connections = Rc::downgrade(&self.connections);
        Box::new(move || {
            if let Some(connections) = connections.upgrade() {
                connections.for_each_open(|connection| {
                    let _reported_by_reader = connection.review();
                });
            }
        })
    }

    /// Aborts the connections that are waiting for a response.
    pub fn abort_waiting(&self) {
        self.connections.for_each_open(|connection| {
            if connection.window.in_flight() > 0 {
                connection.liveness.abort(Error::Shutdown);
            }
        });
    }

    /// Stops reading, responds to the requests already read, and closes all connections.
    ///
    /// Connections that are not done after `grace_period` are aborted. A client that keeps sending
    /// after its last response gets up to one more second.
    pub async fn shutdown(&self, grace_period: Duration) {
        self.connections.is_stopping.set(true);
        self.connections
            .for_each_open(|connection| connection.liveness.drain());
        let none_left = || self.connections.count.wait_until(|&count| count == 0);
        if runtime::timeout(grace_period, none_left()).await.is_err() {
            self.connections
                .for_each_open(|connection| connection.liveness.abort(Error::Shutdown));
            none_left().await;
        }
    }
}

/// Serves a new connection of a secured listener, which is closed if its ticket ends.
async fn serve_secured<S: Service>(
    connections: &Rc<Connections<S>>,
    connection: Rc<Connection<S>>,
    mut reader: FrameReader,
    mut writer: ChunkWriter,
) -> Result<Served, Error> {
    let ticket = connection.ticket.as_ref().expect("the listener is secured");
    let serving = pin!(async {
        let mut encrypting = Box::pin(encrypt(
            connections,
            &connection,
            ticket,
            (&mut reader, &mut writer),
        ));
        let encrypted = connection.gate.measure(encrypting.as_mut()).await;
        drop(encrypting);
        if let Err(error) = encrypted {
            // Close gracefully, so that the client can read the alert.
            if Box::pin(writer.close()).await.is_ok() {
                linger(&mut reader).await;
            }
            return Err(error);
        }
        if !connection.session.endpoint().needs_login {
            ticket.finish();
        }
        Box::pin(serve_connection(
            connections,
            Rc::clone(&connection),
            reader,
            writer,
        ))
        .await
    });
    match runtime::race(ticket.ended(), serving).await {
        Either::Left(ended) => Err(Error::Unauthenticated(ended)),
        Either::Right(served) => served,
    }
}

/// Runs the TLS handshake if the listener has one, unless the server shuts down first.
async fn encrypt<S: Service>(
    connections: &Rc<Connections<S>>,
    connection: &Rc<Connection<S>>,
    ticket: &Ticket,
    (reader, writer): (&mut FrameReader, &mut ChunkWriter),
) -> Result<(), Error> {
    let (session, pacer) = (&connection.session, &connection.shared.pacer);
    let Some(tls) = &session.endpoint().tls else {
        return Ok(());
    };
    let stopping = connections
        .is_stopping
        .wait_until(|&is_stopping| is_stopping);
    let shaking = pin!(handshake(&**tls, reader, writer, ticket, pacer));
    match runtime::race(stopping, shaking).await {
        Either::Left(_) => Err(Error::Shutdown),
        Either::Right(certificate) => {
            let Some(certificate) = certificate? else {
                return Ok(());
            };
            let principal = certificate.principal.clone();
            session.set_certificate(certificate);
            if let Some(principal) = principal {
                session.set_principal(principal);
                if let Some(authenticator) = connection.shared.service.authenticator() {
                    authenticator.report_success(session, CERTIFICATE_LOGIN);
                }
            }
            Ok(())
        }
    }
}

/// Runs a connection's two halves until both have ended.
async fn serve_connection<S: Service>(
    connections: &Rc<Connections<S>>,
    connection: Rc<Connection<S>>,
    mut reader: FrameReader,
    writer: ChunkWriter,
) -> Result<Served, Error> {
    let _registered = Registered::new(connections, &connection);
    let writing = runtime::spawn(
        Queue::Latency,
        write_responses(Rc::clone(&connection), writer),
    );

    let read = {
        // Pin the future here so that the race holds only a reference, which keeps an idle
        // connection small.
        let reading = pin!(read_requests(&connection, &mut reader));
        let reading = connection.gate.measure(reading);
        match runtime::race(connection.liveness.reading_aborted(), reading).await {
            Either::Left(()) => Ok(ReadEnd::Stopped),
            Either::Right(read) => read,
        }
    };
    // An aborted call leaves its frame charged.
    connection.budget.replace_frame(None);
    if !matches!(read, Ok(ReadEnd::Moves(_))) {
        connection.liveness.reading.set(Reading::Ended {
            since: runtime::now(),
        });
        connection.shared.report_end(&connection.session);
    }
    if matches!(read, Ok(ReadEnd::ByClient) | Err(Error::Io(_))) {
        connection.session.note_closed_by_client();
    }
    connection.window.end();
    // Abort only on an I/O error. After end of stream or a protocol error, earlier requests still
    // get their responses.
    if let Err(Error::Io(error)) = &read
        && error.kind() != io::ErrorKind::UnexpectedEof
    {
        connection.liveness.abort(Error::Io(error.kind().into()));
    }
    // Clients that time out in the queue for memory close their connections and retry. Serving the
    // abandoned requests would keep the queue long enough for the retries to time out too.
    if matches!(read, Ok(ReadEnd::ByClient))
        && connection.window.in_flight() > 0
        && connection.shared.budget.contention().get()
    {
        connection.liveness.abort(Error::HalfClosed);
    }
    let writer = writing.await;
    let mut cause = connection.liveness.take_cause();
    match (&read, &cause, writer) {
        (Ok(ReadEnd::Moves(to)), None, Some(writer)) => {
            let detach = Box::pin(IncomingConnection::detach(
                &connection.session,
                reader,
                writer,
            ));
            let (to, incoming) = (*to, Box::new(detach.await?));
            return Ok(Served::Moves { to, incoming });
        }
        (_, _, Some(writer)) => {
            if let Err(error) = Box::pin(writer.close()).await {
                cause.get_or_insert_with(|| error.into());
            }
        }
        (_, _, None) => {}
    }
    let may_still_send = !matches!(read, Ok(ReadEnd::ByClient) | Err(Error::Io(_)));
    if may_still_send && matches!(cause, None | Some(Error::Refused { .. })) {
        linger(&mut reader).await;
    }
    match (read, cause) {
        (Err(error), _) | (Ok(_), Some(error)) => Err(error),
        (Ok(_), None) => Ok(Served::Ended),
    }
}

impl<S> Connections<S> {
    /// Iterates over a copy of the list, because `visit` may close connections.
    fn for_each_open(&self, visit: impl FnMut(Rc<Connection<S>>)) {
        let connections: Vec<_> = self.open.borrow().values().map(Rc::clone).collect();
        connections.into_iter().for_each(visit);
    }
}

/// A guard that keeps a connection in [`Connections`] while it is being served.
struct Registered<S> {
    connections: Rc<Connections<S>>,
    number: u64,
}

impl<S> Registered<S> {
    fn new(connections: &Rc<Connections<S>>, connection: &Rc<Connection<S>>) -> Self {
        let number = connections.next_number.get();
        connections.next_number.set(number + 1);
        connections
            .open
            .borrow_mut()
            .insert(number, Rc::clone(connection));
        connections.count.update(|count| *count += 1);
        Self {
            connections: Rc::clone(connections),
            number,
        }
    }
}

impl<S> Drop for Registered<S> {
    fn drop(&mut self) {
        let connection = self.connections.open.borrow_mut().remove(&self.number);
        // If the serving future was dropped, the writing half may still be running and must be
        // stopped.
        if let Some(connection) = connection {
            connection.liveness.abort(Error::Shutdown);
        }
        self.connections.count.update(|count| *count -= 1);
    }
}

/// Gracefully closes a connection that moved here during shutdown, so that its earlier responses
/// are still delivered.
async fn close_gracefully(accepted: Accepted) -> Result<(), Error> {
    let connection = accepted.into_connection()?;
    let (mut reader, writer) = connection.split();
    writer.close().await?;
    linger(&mut reader).await;
    Ok(())
}

/// Discards incoming data until the client closes or [`LINGER_MAX`] has passed.
///
/// Closing a socket with unread data sends a reset, which could make the client lose its last
/// responses.
async fn linger(reader: &mut FrameReader) {
    let discard = async { while let Ok(Some(_)) = reader.bytes().await {} };
    let _timed_out = runtime::timeout(LINGER_MAX, discard).await;
}

/// Periodically aborts connections that have timed out, and ends sessions that have lost their
/// credentials.
async fn sweep<S: Service>(shared: Rc<Shared<S>>, connections: Rc<Connections<S>>) {
    let mut options = shared.options.clone();
    let shortest = [
        options.idle_timeout,
        options.frame_timeout,
        options.write_timeout,
        options.pressure_timeout,
    ];
    let shortest = shortest.into_iter().min().unwrap_or(SWEEP_INTERVAL_MAX);
    let interval = (shortest / 4).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX);
    loop {
        // Do not wake up while there are no connections.
        connections.count.wait_until(|&count| count > 0).await;
        runtime::sleep(interval).await;
        let now = runtime::now();
        let pressure = shared.budget.pressure();
        options.idle_timeout = shared.idle_timeout.get();
        connections.for_each_open(|connection| {
            let _reported_by_reader = connection.review();
            connection
                .liveness
                .sample_progress(now, &connection.traffic);
            let status = ConnectionStatus {
                in_flight: connection.window.in_flight(),
                muted_until: connection.session.muted_until(),
                pressure,
            };
            if let Some(error) = connection.liveness.timed_out(now, &options, status) {
                connection.liveness.abort(error);
            }
        });
    }
}
