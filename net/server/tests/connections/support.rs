//! A fake service, a server with its acceptor, and a client that sends raw frames.
//!
//! Requests are Metadata v0, which is not a flexible version. The first byte of the body is a
//! command for the service:
//!
//! | byte | action |
//! |---|---|
//! | `n` | respond now with the rest of the body |
//! | `l` | respond later, when the gate numbered by the next byte opens |
//! | `d` | respond later, after waiting a second for the disk |
//! | `w` | block in `call` until that gate opens, then respond |
//! | `m` | mute for the milliseconds in the next two bytes (`u16::MAX` is forever), and respond now |
//! | `M` | mute and respond later, when gate 1 opens |
//! | `s` | move to the server numbered by the next byte, and respond when gate 1 opens |
//! | `r` | respond with the session's request count |
//! | `a` | respond with whether all earlier requests have completed |
//! | `e` | ask for a report of the connection's end, and send no response |
//! | `x` | send no response |
//! | `c`, `C` | close the connection now, or when the gate in the next byte opens |
//! | `b` | respond with the number of bytes given in the next four |
//! | `f` | respond with a file range between two memory chunks |

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use runtime::sim::SimulatedCipher;
use runtime::{Chunk, ChunkWriter, Cipher, FrameReader, Listener, Phase, Queue, TaskGroup, Watch};
use server::{
    Acceptor, ConnectionBounds, DeferredReply, Encryption, Endpoint, Error, IncomingConnection,
    Refusal, Reply, Request, Response, Served, Server, ServerOptions, Service, Session,
};
use types::{ByteCount, ErrorCode, Principal, ShardId};

pub(crate) const METADATA: i16 = 3;

/// A wait that takes this long in the simulator fails the test.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The server timeout for tests that wait for one to expire. It is long enough that a stalled
/// machine does not trigger it early.
pub(crate) const LIMIT: Duration = Duration::from_secs(2);

pub(crate) struct FakeService {
    /// The gates that are open.
    pub(crate) gates: Rc<Watch<BTreeSet<u8>>>,
    /// The number of calls started.
    pub(crate) calls: Rc<Watch<u64>>,
    /// The number of replies that have not been resolved or dropped yet.
    pub(crate) in_flight: Rc<Cell<u64>>,
    /// The file range for the `f` command.
    pub(crate) file: RefCell<Option<Chunk>>,
    /// The number of reported ends of connections.
    pub(crate) reported_ends: Watch<u64>,
}

impl FakeService {
    fn new() -> Self {
        Self {
            gates: Rc::new(Watch::new(BTreeSet::new())),
            calls: Rc::new(Watch::new(0)),
            in_flight: Rc::default(),
            file: RefCell::new(None),
            reported_ends: Watch::new(0),
        }
    }

    pub(crate) fn open(&self, gate: u8) {
        self.gates.update(|gates| gates.insert(gate));
    }
}

/// Increments a counter for as long as it lives.
struct Counted(Rc<Cell<u64>>);

impl Counted {
    fn new(count: &Rc<Cell<u64>>) -> Self {
        count.update(|count| count + 1);
        Self(Rc::clone(count))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl Service for FakeService {
    fn connection_ended(&self, _: &Session) {
        self.reported_ends.update(|count| *count += 1);
    }

    async fn call(&self, session: &Rc<Session>, request: Request) -> Reply {
        self.calls.update(|calls| *calls += 1);
        let counted = Counted::new(&self.in_flight);
        let body = request.body;
        let gates = Rc::clone(&self.gates);
        let opened = move |gate: u8| async move {
            gates.wait_until(|gates| gates.contains(&gate)).await;
        };
        match body[0] {
            b'n' => Reply::Now(Response::from(body.slice(1..))),
            b'l' => Reply::later(async move {
                let _counted = counted;
                opened(body[1]).await;
                DeferredReply::Response(Response::from(body.slice(2..)))
            }),
            b'd' => Reply::later(after_a_slow_sync(body.slice(1..))),
            b'w' => {
                opened(body[1]).await;
                Reply::Now(Response::from(body.slice(2..)))
            }
            b'm' => {
                mute(session, &body);
                Reply::Now(Response::from(body.slice(3..)))
            }
            b'M' => {
                let session = Rc::clone(session);
                Reply::later(async move {
                    opened(1).await;
                    mute(&session, &body);
                    DeferredReply::Response(Response::from(body.slice(3..)))
                })
            }
            b's' => {
                session.move_to(ShardId(u16::from(body[1] - b'0')));
                Reply::later(async move {
                    let _counted = counted;
                    opened(1).await;
                    DeferredReply::Response(Response::from(body.slice(2..)))
                })
            }
            b'r' => Reply::Now(Bytes::from(session.requests().to_string()).into()),
            b'a' => Reply::Now(Response::from(Bytes::from(
                request.is_only_in_flight.to_string(),
            ))),
            b'e' => {
                session.report_end();
                Reply::None
            }
            b'x' => Reply::None,
            b'c' => Reply::Close(Refusal::NoResponse(ErrorCode::CorruptMessage)),
            b'C' => Reply::later(async move {
                opened(body[1]).await;
                DeferredReply::Close(Refusal::NoResponse(ErrorCode::CorruptMessage))
            }),
            b'b' => {
                let size = u32::from_be_bytes(body[1..5].try_into().unwrap());
                let size = usize::try_from(size).unwrap();
                Reply::Now(Response::from(Bytes::from(vec![7; size])))
            }
            b'f' => {
                let head = Chunk::Memory(Bytes::from_static(b"before"));
                let tail = Chunk::Memory(Bytes::from_static(b"behind"));
                let file = self.file.borrow().clone().unwrap();
                Reply::Now(Response::new(vec![head, file, tail]))
            }
            other => panic!("unknown command {other}"),
        }
    }
}

async fn after_a_slow_sync(body: Bytes) -> DeferredReply {
    let sync = Box::pin(runtime::sleep(Duration::from_secs(1)));
    Phase::Disk.during(sync).await;
    DeferredReply::Response(Response::from(body))
}

fn mute(session: &Session, body: &[u8]) {
    let time = u16::from_be_bytes(body[1..3].try_into().unwrap());
    let time = match time {
        u16::MAX => Duration::MAX,
        time => Duration::from_millis(time.into()),
    };
    session.mute(runtime::now().after(time));
}

#[derive(Debug)]
struct FakeTls;

impl Encryption for FakeTls {
    fn cipher(&self) -> io::Result<Box<dyn Cipher>> {
        Ok(Box::new(SimulatedCipher::new([1; 32])))
    }

    fn principal(&self, _: &[u8]) -> Result<Option<Principal>, String> {
        Ok(None)
    }

    fn lifetime(&self, _: &[u8]) -> Option<Duration> {
        None
    }

    fn withdrawals(&self) -> u64 {
        0
    }
}

/// A server and its acceptor, all on the current shard.
pub(crate) struct Host {
    pub(crate) service: Rc<FakeService>,
    pub(crate) server: Rc<Server<FakeService>>,
    /// A second server that connections can move to.
    pub(crate) other: Rc<Server<FakeService>>,
    pub(crate) acceptor: Rc<Acceptor>,
    /// The result of each closed connection, in order of closing.
    pub(crate) ends: Rc<Watch<Vec<Result<(), &'static str>>>>,
    pub(crate) address: SocketAddr,
    /// The listener of new connections, unless it is the default one.
    endpoint: Rc<OnceCell<Arc<Endpoint>>>,
    _tasks: Rc<TaskGroup>,
}

impl Host {
    pub(crate) fn start(options: ServerOptions) -> Self {
        Self::bounded(
            options,
            ConnectionBounds {
                total_max: 100,
                per_address_max: 100,
            },
        )
    }

    pub(crate) fn encrypted(options: ServerOptions) -> Self {
        let host = Self::start(options);
        let endpoint = Endpoint {
            tls: Some(Arc::new(FakeTls)),
            ..Endpoint::default()
        };
        host.endpoint.set(Arc::new(endpoint)).unwrap();
        host
    }

    pub(crate) fn bounded(options: ServerOptions, bounds: ConnectionBounds) -> Self {
        let service = Rc::new(FakeService::new());
        let server = Rc::new(Server::new(Rc::clone(&service), options.clone()));
        let other = Rc::new(Server::new(Rc::clone(&service), options));
        let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let acceptor = Rc::new(Acceptor::new(std::slice::from_ref(&listener), bounds, 1));
        let ends = Rc::new(Watch::new(Vec::new()));
        let tasks = Rc::new(TaskGroup::new());
        let host = Self {
            service,
            server,
            other,
            address: acceptor.local_addrs()[0],
            acceptor,
            ends,
            endpoint: Rc::default(),
            _tasks: Rc::clone(&tasks),
        };
        let servers = [Rc::clone(&host.server), Rc::clone(&host.other)];
        let acceptor = Rc::clone(&host.acceptor);
        let ends = Rc::clone(&host.ends);
        let endpoint = Rc::clone(&host.endpoint);
        let group = Rc::downgrade(&tasks);
        tasks.spawn(Queue::Latency, async move {
            loop {
                let (accepted, permit) = acceptor.accept(&listener).await.unwrap();
                let (servers, acceptor) = (servers.clone(), Rc::clone(&acceptor));
                let ends = Rc::clone(&ends);
                let incoming = match endpoint.get() {
                    Some(endpoint) => IncomingConnection::on(accepted, Arc::clone(endpoint)),
                    None => IncomingConnection::new(accepted),
                };
                group.upgrade().unwrap().spawn(Queue::Latency, async move {
                    let ended = serve_at_each(&servers, incoming).await;
                    acceptor.closed(permit);
                    let ended = ended.map_err(|error: Error| error.label());
                    ends.update(|ends| ends.push(ended));
                });
            }
        });
        host
    }

    /// Waits until `count` connections have ended, and returns their results.
    pub(crate) async fn ends(&self, count: usize) -> Vec<Result<(), &'static str>> {
        within(self.ends.wait_until(|ends| ends.len() >= count)).await
    }

    /// Waits until all memory is released. The client can receive a response before the server sees
    /// the write complete.
    pub(crate) async fn assert_memory_released(&self) {
        let returned = async {
            while self.server.metrics().memory_held > ByteCount::ZERO {
                runtime::sleep(Duration::from_millis(1)).await;
            }
        };
        within(returned).await;
    }

    pub(crate) async fn client(&self) -> Client {
        let mut client = Client::connect(self.address).await;
        if self.endpoint.get().is_some() {
            let cipher = Box::new(SimulatedCipher::new([2; 32]));
            let writer = client.writer.as_mut().unwrap();
            within(Box::pin(runtime::handshake(
                &mut client.reader,
                writer,
                cipher,
            )))
            .await
            .unwrap();
        }
        client
    }

    /// Asserts that a new connection is served.
    pub(crate) async fn assert_serves_others(&self) {
        let mut client = self.client().await;
        client.send(&[request(1, b"nalive")]).await;
        assert_eq!(client.response().await, (1, Bytes::from_static(b"alive")));
    }
}

/// Serves a connection until it ends, following it across moves.
async fn serve_at_each(
    servers: &[Rc<Server<FakeService>>],
    first: Box<IncomingConnection>,
) -> Result<(), Error> {
    let (mut at, mut incoming) = (0, first);
    loop {
        match servers[at].serve(incoming).await? {
            Served::Ended => return Ok(()),
            Served::Moves { to, incoming: next } => (at, incoming) = (to.index(), next),
        }
    }
}

/// A client that sends and reads raw bytes.
pub(crate) struct Client {
    reader: FrameReader,
    writer: Option<ChunkWriter>,
}

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        let connection = runtime::connect(address).await.unwrap();
        let (reader, writer) = connection.split();
        Self {
            reader,
            writer: Some(writer),
        }
    }

    /// Sends all pieces in one write.
    pub(crate) async fn send(&mut self, pieces: &[Bytes]) {
        let whole: BytesMut = pieces.iter().flatten().copied().collect();
        let writer = self.writer.as_mut().unwrap();
        writer.queue(Chunk::Memory(whole.freeze()));
        within(writer.flush()).await.unwrap();
    }

    /// Sends one byte at a time, twice a second, until the server closes the connection.
    pub(crate) async fn trickle(&mut self, mut bytes: Bytes) {
        let writer = self.writer.as_mut().unwrap();
        while !bytes.is_empty() && writer.flush().await.is_ok() {
            runtime::sleep(Duration::from_millis(500)).await;
            writer.queue(Chunk::Memory(bytes.split_to(1)));
        }
    }

    /// Reads the next available bytes.
    pub(crate) async fn some_bytes(&mut self) -> Bytes {
        let bytes = within(self.reader.bytes()).await;
        bytes.unwrap().expect("the connection is still open")
    }

    /// Shuts down the sending side.
    pub(crate) async fn finish(&mut self) {
        within(self.writer.take().unwrap().close()).await.unwrap();
    }

    /// Waits for the next response and returns its correlation ID and body.
    pub(crate) async fn response(&mut self) -> (i32, Bytes) {
        self.response_or_end()
            .await
            .expect("the connection closed without a response")
    }

    /// Waits for the next response, or returns `None` if the connection is closed or reset.
    pub(crate) async fn response_or_end(&mut self) -> Option<(i32, Bytes)> {
        let frame = within(self.reader.frame(ByteCount::mib(64)))
            .await
            .ok()
            .flatten()?;
        let correlation = i32::from_be_bytes(frame[..4].try_into().unwrap());
        Some((correlation, frame.slice(4..)))
    }

    /// Asserts that the server closes the connection without another response.
    pub(crate) async fn assert_closed(&mut self) {
        assert_eq!(self.response_or_end().await, None);
    }
}

/// Returns the frame of a Metadata v0 request with the given body.
pub(crate) fn request(correlation: i32, body: &[u8]) -> Bytes {
    framed(&header(METADATA, 0, correlation), body)
}

/// Returns a v1 request header.
pub(crate) fn header(key: i16, version: i16, correlation: i32) -> Vec<u8> {
    let mut header = Vec::new();
    header.put_i16(key);
    header.put_i16(version);
    header.put_i32(correlation);
    header.put_i16(4);
    header.put_slice(b"test");
    header
}

/// Joins a header and a body into a length-prefixed frame.
pub(crate) fn framed(header: &[u8], body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(i32::try_from(header.len() + body.len()).unwrap());
    frame.put_slice(header);
    frame.put_slice(body);
    frame.freeze()
}

/// Awaits `future`, and panics if it hangs, or takes longer than [`TEST_TIMEOUT`] in the simulator.
pub(crate) async fn within<F: Future>(future: F) -> F::Output {
    runtime::timeout(runtime::testing::time_limit(TEST_TIMEOUT), future)
        .await
        .expect("the test timed out")
}
