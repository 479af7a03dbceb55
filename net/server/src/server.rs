//! Serves the connections of one shard, enforces their timeouts, and shuts them down.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Accepted, ChunkWriter, ConnectionLimits, Either, FrameReader, Queue, Task, Watch};

use crate::arrival::{Arrival, Served};
use crate::connection::{Connection, Shared};
use crate::error::Error;
use crate::liveness::{Liveness, Reading, Standing};
use crate::memory::Budget;
use crate::metrics::Metrics;
use crate::options::ServerOptions;
use crate::reading::{ReadEnd, read_requests};
use crate::report::Reports;
use crate::service::Service;
use crate::session::Session;
use crate::window::Window;
use crate::writing::write_answers;

/// Bounds on the interval between sweeps for timed-out connections.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(10);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The maximum time to wait for a client to notice that its connection has been closed.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Serves the connections of one shard.
pub struct Server<S: Service> {
    shared: Rc<Shared<S>>,
    connections: Rc<Connections<S>>,
    stopping: Cell<bool>,
    /// Aborts timed-out connections. The task is cancelled when the server is dropped.
    _sweeper: Task<()>,
}

/// The open connections, keyed by a serial number.
struct Connections<S> {
    open: RefCell<BTreeMap<u64, Rc<Connection<S>>>>,
    count: Watch<usize>,
    numbered: Cell<u64>,
}

impl<S: Service> Server<S> {
    /// Creates a server on the calling shard.
    pub fn new(service: Rc<S>, options: ServerOptions) -> Self {
        let shared = Rc::new(Shared {
            service,
            budget: Budget::new(options.memory_max),
            metrics: RefCell::new(Metrics::default()),
            options,
            reports: Reports::default(),
        });
        let connections = Rc::new(Connections {
            open: RefCell::new(BTreeMap::new()),
            count: Watch::new(0),
            numbered: Cell::new(0),
        });
        let sweeper = sweep(Rc::clone(&shared), Rc::clone(&connections));
        let sweeper = runtime::spawn(Queue::Background, sweeper);
        Self {
            shared,
            connections,
            stopping: Cell::new(false),
            _sweeper: sweeper,
        }
    }

    /// Serves a connection until it ends or moves to another shard.
    ///
    /// Run this in its own task. Dropping the future aborts the connection.
    ///
    /// Fails unless the client closed the connection between two requests or the server drained it.
    /// The error has already been counted and logged, so the caller can ignore it.
    pub async fn serve(&self, arrival: Box<Arrival>) -> Result<Served, Error> {
        if self.stopping.get() {
            if arrival.session.is_some() {
                Box::pin(dismiss(arrival.accepted)).await?;
            }
            return Err(Error::Shutdown);
        }
        let result = self.serve_arrival(arrival).await;
        let mut metrics = self.shared.metrics.borrow_mut();
        match &result {
            Ok(Served::Ended) => metrics.ended += 1,
            Ok(Served::Moves { .. }) => metrics.moved += 1,
            Err(error) => *metrics.broken.entry(error.label()).or_default() += 1,
        }
        result
    }

    async fn serve_arrival(&self, arrival: Box<Arrival>) -> Result<Served, Error> {
        let (connection, reader, writer) = self.take_in(*arrival)?;
        let session = Rc::clone(&connection.session);
        let served = serve_connection(&self.connections, connection, reader, writer).await;
        if let Err(error) = &served {
            self.shared.reports.note(&session, error);
        }
        served
    }

    /// Registers the connection with this shard.
    fn take_in(
        &self,
        arrival: Arrival,
    ) -> Result<(Rc<Connection<S>>, FrameReader, ChunkWriter), Error> {
        let Arrival { accepted, session } = arrival;
        let session = session.unwrap_or_else(|| {
            let (peer, local) = (accepted.peer_addr(), accepted.local_addr());
            self.shared.metrics.borrow_mut().opened += 1;
            Session::new(peer, local, runtime::now())
        });
        let socket = accepted.into_connection(ConnectionLimits::default())?;
        let connection = Rc::new(Connection {
            traffic: socket.traffic(),
            shared: Rc::clone(&self.shared),
            liveness: Liveness::new(runtime::now()),
            session: Rc::new(session),
            window: Window::new(self.shared.options.requests_max),
        });
        let (mut reader, writer) = socket.split();
        reader.read_little_while(Rc::clone(self.shared.budget.contention()));
        Ok((connection, reader, writer))
    }

    /// Returns a snapshot of the metrics.
    pub fn metrics(&self) -> Metrics {
        let mut metrics = self.shared.metrics.borrow().clone();
        metrics.connections = u64::try_from(self.connections.count.get()).unwrap_or(u64::MAX);
        metrics.memory_held = self.shared.budget.held();
        metrics
    }

    /// Stops reading, responds to the requests already read, and closes all connections.
    ///
    /// Connections that are not done after `grace_period` are aborted. A client that keeps sending
    /// after its last response gets up to one more second.
    pub async fn shutdown(&self, patience: Duration) {
        self.stopping.set(true);
        self.connections
            .each(|connection| connection.liveness.drain());
        let none_left = || self.connections.count.wait_until(|&count| count == 0);
        if runtime::timeout(patience, none_left()).await.is_err() {
            self.connections
                .each(|connection| connection.liveness.cut(Error::Shutdown));
            none_left().await;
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
        write_answers(Rc::clone(&connection), writer),
    );

    let read = {
        // Pin the future here so that the race holds only a reference, which keeps an idle
        // connection small.
        let reading = pin!(read_requests(&connection, &mut reader));
        match runtime::race(connection.liveness.reading_cut(), reading).await {
            Either::Left(()) => Ok(ReadEnd::Stopped),
            Either::Right(read) => read,
        }
    };
    if !matches!(read, Ok(ReadEnd::Moves(_))) {
        connection.liveness.reading.set(Reading::Ended {
            since: runtime::now(),
        });
    }
    connection.window.end();
    // Abort only on an I/O error. After end of stream or a protocol error, earlier requests still
    // get their responses.
    if let Err(Error::Io(error)) = &read
        && error.kind() != io::ErrorKind::UnexpectedEof
    {
        connection.liveness.cut(Error::Io(error.kind().into()));
    }
    let writer = writing.await;
    let mut cause = connection.liveness.take_cause();
    match (&read, &cause, writer) {
        (Ok(ReadEnd::Moves(to)), None, Some(writer)) => {
            let departing = Box::pin(Arrival::departing(&connection.session, reader, writer));
            let (to, arrival) = (*to, Box::new(departing.await?));
            return Ok(Served::Moves { to, arrival });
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
    fn each(&self, visit: impl FnMut(Rc<Connection<S>>)) {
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
        let number = connections.numbered.get();
        connections.numbered.set(number + 1);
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
            connection.liveness.cut(Error::Shutdown);
        }
        self.connections.count.update(|count| *count -= 1);
    }
}

/// Gracefully closes a connection that moved here during shutdown, so that its earlier responses
/// are still delivered.
async fn dismiss(accepted: Accepted) -> Result<(), Error> {
    let connection = accepted.into_connection(ConnectionLimits::default())?;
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
    let forget = async { while let Ok(Some(_)) = reader.bytes().await {} };
    let _patience_ended = runtime::timeout(LINGER_MAX, forget).await;
}

/// Periodically aborts connections that have timed out.
async fn sweep<S: Service>(shared: Rc<Shared<S>>, connections: Rc<Connections<S>>) {
    let options = &shared.options;
    let shortest = [
        options.idle_timeout,
        options.frame_timeout,
        options.write_timeout,
        options.pressed_timeout,
    ];
    let shortest = shortest.into_iter().min().unwrap_or(SWEEP_INTERVAL_MAX);
    let interval = (shortest / 4).clamp(SWEEP_INTERVAL_MIN, SWEEP_INTERVAL_MAX);
    loop {
        // Do not wake up while there are no connections.
        connections.count.wait_until(|&count| count > 0).await;
        runtime::sleep(interval).await;
        let now = runtime::now();
        let pressure = shared.budget.pressure();
        connections.each(|connection| {
            connection.liveness.look(now, &connection.traffic);
            let standing = Standing {
                unanswered: connection.window.unanswered(),
                muted_until: connection.session.muted_until(),
                pressure,
            };
            if let Some(error) = connection.liveness.overdue(now, options, standing) {
                connection.liveness.cut(error);
            }
        });
    }
}
