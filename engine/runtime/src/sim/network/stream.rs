//! Listeners and connections of simulated shards.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use types::{ByteCount, Monotonic};

use super::pipe::Pipe;
use super::registry::Backlog;
use super::socket::Socket;
use crate::chunk::{Chunk, SendQueue};
use crate::contract::Transferred;
use crate::families::Families;
use crate::sim::clock::sleep_until;
use crate::sim::context::{Context, on_hardware};
use crate::sim::executor::{Event, HostId};
use crate::sim::world::World;

/// The maximum number of bytes read from a file for one write.
const FILE_STEP_MAX: u64 = 64 * 1024;

/// The interval between connection attempts while the link is cut.
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Listener {
    world: Rc<World>,
    host: HostId,
    address: SocketAddr,
    backlog: Rc<Backlog>,
}

impl Listener {
    /// A simulated host has only IPv4.
    pub(crate) fn bind(mut address: SocketAddr, _: Families) -> io::Result<Self> {
        let Context { world, host, .. } = Context::current();
        let own = address.ip().is_loopback() || address.ip().is_unspecified();
        if !own && address.ip() != host.address {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        while address.port() == 0 {
            let port = host.next_port();
            if !world.network.listens(host.id, port) {
                address.set_port(port);
            }
        }
        let backlog = world.network.listen(host.id, address.port())?;
        Ok(Self {
            world,
            host: host.id,
            address,
            backlog,
        })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }

    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        let socket = self.backlog.pop().await;
        let socket = socket.ok_or(io::ErrorKind::ConnectionAborted)?;
        Ok(Accepted { socket })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.world
            .network
            .stop_listening(self.host, self.address.port());
    }
}

#[derive(Debug)]
pub(crate) struct Accepted {
    socket: Arc<Socket>,
}

impl Accepted {
    pub(crate) fn peer_addr(&self) -> SocketAddr {
        self.socket.peer
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.socket.local
    }

    #[expect(
        clippy::unnecessary_wraps,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) fn into_halves(self) -> io::Result<(ReadHalf, WriteHalf)> {
        Ok(halves(self.socket))
    }

    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) async fn reunite(read: ReadHalf, write: WriteHalf) -> Self {
        assert!(
            Arc::ptr_eq(&read.socket, &write.socket),
            "the halves must belong to one connection"
        );
        drop(write);
        Self {
            socket: read.socket,
        }
    }
}

/// An outgoing connection.
#[derive(Debug)]
pub(crate) struct Connected {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) read: ReadHalf,
    pub(crate) write: WriteHalf,
}

/// Connects to an address. The connection enters the listener's accept queue after one round trip.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<Connected> {
    let Context { world, host, .. } = Context::current();
    let round_trip = latency(&world, address, 0) + latency(&world, address, 0);
    sleep_until(Monotonic::from_start(world.executor.now() + round_trip)).await;
    let unreachable = || io::Error::from(io::ErrorKind::HostUnreachable);
    let target = world
        .host_at(address.ip(), host.id)
        .ok_or_else(unreachable)?;
    let ends = [host.id, target.id];
    while !world.network.are_connected(ends, address.port()) {
        sleep_until(Monotonic::from_start(
            world.executor.now() + CONNECT_RETRY_INTERVAL,
        ))
        .await;
    }
    let own_ip = if address.ip().is_loopback() {
        address.ip()
    } else {
        host.address.into()
    };
    let local = SocketAddr::new(own_ip, host.next_port());
    let window = world.network.with_plan(|plan| plan.window.as_usize());
    let (connecting, accepting) = Socket::pair(local, address, window);
    world.network.offer(ends, address.port(), accepting)?;
    let (read, write) = halves(connecting);
    Ok(Connected {
        peer: address,
        local,
        read,
        write,
    })
}

fn halves(socket: Arc<Socket>) -> (ReadHalf, WriteHalf) {
    let read = ReadHalf {
        socket: Arc::clone(&socket),
    };
    (read, WriteHalf { socket })
}

#[derive(Debug)]
pub(crate) struct ReadHalf {
    socket: Arc<Socket>,
}

impl ReadHalf {
    pub(crate) fn poll_read(
        &mut self,
        context: &mut TaskContext<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        Context::with(|current| {
            let executor = &current.world.executor;
            let now = executor.now();
            executor.draw(|rng| self.socket.incoming.poll_read(context, buffer, now, rng))
        })
    }

    pub(crate) async fn wait_for_unread(&self, count: usize) -> io::Result<()> {
        poll_fn(|context| {
            let now = Context::with(|current| current.world.executor.now());
            let incoming = &self.socket.incoming;
            incoming.poll_unread(context, count, now).map(Ok)
        })
        .await
    }
}

#[derive(Debug)]
pub(crate) struct WriteHalf {
    socket: Arc<Socket>,
}

/// A connection's byte counters. Does not keep the connection open.
pub(crate) struct Traffic(Weak<Socket>);

impl Traffic {
    pub(crate) fn now(&self) -> Option<Transferred> {
        let socket = self.0.upgrade()?;
        let (received, _) = socket.incoming.transferred();
        let (_, acknowledged) = socket.outgoing.transferred();
        Some(Transferred {
            received,
            acknowledged,
        })
    }

    pub(crate) fn has_peer_closed(&self) -> bool {
        let now = Context::with(|current| current.world.executor.now());
        self.0.upgrade().is_none_or(|it| it.incoming.has_ended(now))
    }
}

impl WriteHalf {
    pub(crate) fn traffic(&self) -> Traffic {
        Traffic(Arc::downgrade(&self.socket))
    }

    pub(crate) async fn send(&mut self, queue: &mut SendQueue) -> io::Result<()> {
        while let Some(front) = queue.front() {
            let count = match front {
                Chunk::Memory(bytes) => {
                    let bytes = bytes.clone();
                    self.write(bytes).await?
                }
                Chunk::File {
                    reader,
                    position,
                    length,
                } => {
                    let (position, wanted) = (*position, (*length).min(FILE_STEP_MAX));
                    let wanted = usize::try_from(wanted).expect("FILE_STEP_MAX fits in usize");
                    let bytes = reader.read_at(position, wanted).await?;
                    if bytes.is_empty() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    self.write(bytes).await?
                }
            };
            queue.advance(u64::try_from(count).expect("usize fits in u64"));
        }
        Ok(())
    }

    /// Reads the start of the file range at the front of the queue.
    pub(crate) async fn read_front(
        &mut self,
        queue: &SendQueue,
        size_max: u64,
    ) -> io::Result<Bytes> {
        let Some(Chunk::File {
            reader,
            position,
            length,
        }) = queue.front()
        else {
            unreachable!("a file range is at the front");
        };
        let wanted = usize::try_from(size_max.min(*length)).expect("a piece fits in usize");
        reader.read_at(*position, wanted).await
    }

    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) async fn finish(self) -> io::Result<()> {
        let world = Context::with(|context| Rc::clone(&context.world));
        let latency = latency(&world, self.socket.peer, 0);
        let at = self.socket.finish(world.executor.now(), latency);
        wake_reader_at(&world, at, &self.socket.outgoing);
        Ok(())
    }

    /// Waits for space in the window, writes as many bytes as fit, and returns the count.
    async fn write(&self, mut bytes: Bytes) -> io::Result<usize> {
        let world = Context::with(|context| Rc::clone(&context.world));
        let executor = &world.executor;
        let outgoing = &self.socket.outgoing;
        let resets = world.network.with_plan(|plan| plan.reset_per_ten_thousand);
        if resets > 0 && executor.draw(|rng| rng.below(10_000)) < u64::from(resets) {
            self.socket.reset();
        }
        let count = poll_fn(|context| {
            executor.draw(|rng| outgoing.poll_writable(context, bytes.len(), rng))
        })
        .await?;
        let from = Context::with(|context| context.host.id);
        let to = || {
            world
                .host_at(self.socket.peer.ip(), from)
                .map(|host| host.id)
        };
        if world.network.drops(from, to, bytes.len()) {
            outgoing.cut(executor.now());
        }
        bytes.truncate(count);
        let latency = latency(&world, self.socket.peer, ByteCount::from(count).0);
        let arrival = outgoing.write(bytes, executor.now(), latency);
        wake_reader_at(&world, arrival, outgoing);
        Ok(count)
    }
}

fn wake_reader_at(world: &World, at: Duration, pipe: &Pipe) {
    let pipe = pipe.clone();
    let deliver = Event::Run(Box::new(move || pipe.deliver(at)));
    world.executor.schedule_at(at, deliver);
}

/// Picks the latency of `size` bytes from the current host to a peer.
fn latency(world: &World, peer: SocketAddr, size: u64) -> Duration {
    if let Some(time) = on_hardware(|it, caller| it.link_time(caller, peer.ip(), size)) {
        return time;
    }
    let (min, max) = world.network.with_plan(|plan| plan.latency);
    let from = Context::with(|context| context.host.id);
    let to = || world.host_at(peer.ip(), from).map(|host| host.id);
    let delay = world.network.delay(from, to, size, world.executor.now());
    delay + world.executor.draw(|rng| rng.duration(min, max))
}
