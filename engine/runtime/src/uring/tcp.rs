//! TCP sockets, using non-blocking system calls and readiness from the shard's poller.
//!
//! A request costs one recv and one send. glommio's streams are not used, because they poll each
//! socket through the ring, lack vectored writes, and cannot wait for writability without writing.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use types::ByteCount;

use super::poller::Registration;
use super::send_file::FileSender;
use super::stream::{SEND_SIZE_MAX, Stream};
use super::task::{sleep_until, yield_if_due};
use super::{clock, context};
use crate::chunk::{Chunk, SendQueue};
use crate::contract::Transferred;
use crate::families::{BACKLOG, Families, bound_socket, canonical};
use crate::log_rate_limiter::LogRateLimiter;

/// The initial backoff when accept runs out of descriptors or memory. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// The interval between keepalive probes. The kernel only supports whole seconds.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of memory chunks per sendmsg.
const SLICES_MAX: usize = 64;

pub(crate) struct Listener {
    registration: Registration,
    socket: Socket,
    local: SocketAddr,
    warning: LogRateLimiter,
}

impl Listener {
    /// Binds and listens. glommio's bind sets `SO_REUSEPORT`, which would let a second broker on
    /// the same port silently take half of the connections.
    pub(crate) fn bind(address: SocketAddr, families: Families) -> io::Result<Self> {
        let (socket, local) = bound_socket(address, families)?;
        socket.set_nonblocking(true)?;
        // Accepted sockets inherit both options. An unknown congestion control algorithm fails
        // here.
        socket.set_tcp_nodelay(true)?;
        context::with(|context| match &context.tcp_congestion {
            Some(name) => socket.set_tcp_congestion(name.as_bytes()),
            None => Ok(()),
        })?;
        socket.listen(BACKLOG)?;
        Ok(Self {
            local,
            registration: context::with(|context| Registration::new(&context.poller, &socket))?,
            socket,
            warning: LogRateLimiter::default(),
        })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Accepts a connection with close-on-exec set.
    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        let mut backoff = BACKOFF_MIN;
        loop {
            let accepted = self.socket.accept();
            let error = match accepted.and_then(|(socket, peer)| Accepted::new(socket, &peer)) {
                Ok(accepted) => return Ok(accepted),
                Err(error) => error,
            };
            match AcceptAction::of(&error) {
                AcceptAction::Retry => {}
                AcceptAction::Fail => return Err(error),
                AcceptAction::Wait => {
                    self.registration.read_blocked();
                    poll_fn(|context| self.registration.poll_readable(context)).await;
                }
                AcceptAction::BackOff => {
                    if self.warning.is_due() {
                        tracing::warn!(%error, "cannot accept connections");
                    }
                    sleep_until(clock::now().after(backoff)).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            }
        }
    }
}

/// The action to take after an error from accept(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcceptAction {
    /// No connection is pending yet.
    Wait,
    /// The pending connection failed before it was accepted.
    Retry,
    /// Descriptors or memory are exhausted. The connection stays queued, so the loop would spin
    /// without a backoff.
    BackOff,
    /// The listener is broken.
    Fail,
}

impl AcceptAction {
    fn of(error: &io::Error) -> Self {
        let Some(number) = error.raw_os_error() else {
            return Self::BackOff;
        };
        match number {
            libc::EAGAIN => Self::Wait,
            // The connection was reset or hit a network error. See accept(2).
            libc::ECONNABORTED
            | libc::EINTR
            | libc::ENOTCONN
            | libc::ENETDOWN
            | libc::EPROTO
            | libc::ENOPROTOOPT
            | libc::EHOSTDOWN
            | libc::ENONET
            | libc::EHOSTUNREACH
            | libc::EOPNOTSUPP
            | libc::ENETUNREACH => Self::Retry,
            libc::EBADF | libc::EINVAL | libc::ENOTSOCK => Self::Fail,
            _ => Self::BackOff,
        }
    }
}

/// A connection that is not registered with any shard.
pub(crate) struct Accepted {
    socket: Socket,
    peer: SocketAddr,
    local: SocketAddr,
}

impl Accepted {
    fn new(socket: Socket, peer: &socket2::SockAddr) -> io::Result<Self> {
        Ok(Self {
            peer: to_socket_addr(peer)?,
            local: to_socket_addr(&socket.local_addr()?)?,
            socket,
        })
    }

    pub(crate) fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Registers the connection with the current shard.
    pub(crate) fn into_halves(self) -> io::Result<(ReadHalf, WriteHalf)> {
        halves(self.socket)
    }

    /// Converts the connection to a blocking stream.
    pub(crate) fn into_stream(self) -> io::Result<std::net::TcpStream> {
        self.socket.set_nonblocking(false)?;
        Ok(self.socket.into())
    }

    /// Deregisters the connection from the current shard.
    #[expect(
        clippy::unused_async,
        reason = "the backend interface makes this method async"
    )]
    pub(crate) async fn reunite(read: ReadHalf, write: WriteHalf) -> io::Result<Self> {
        assert!(
            Rc::ptr_eq(&read.stream, &write.stream),
            "the halves must belong to one connection"
        );
        drop(write);
        let stream = Rc::into_inner(read.stream).expect("only the two halves share the stream");
        let socket = stream.into_socket()?;
        Self::new(socket.0, &socket.1)
    }
}

/// An outgoing connection.
pub(crate) struct Connected {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) read: ReadHalf,
    pub(crate) write: WriteHalf,
}

pub(crate) async fn connect(address: SocketAddr) -> io::Result<Connected> {
    let socket = new_socket(address)?;
    socket.set_tcp_nodelay(true)?;
    let (read, write) = match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {
            let halves = halves(socket)?;
            let stream = &halves.0.stream;
            stream.writable().await;
            match stream.socket().take_error()? {
                Some(error) => return Err(error),
                None => halves,
            }
        }
        result => {
            result?;
            halves(socket)?
        }
    };
    let socket = read.stream.socket();
    Ok(Connected {
        peer: to_socket_addr(&socket.peer_addr()?)?,
        local: to_socket_addr(&socket.local_addr()?)?,
        read,
        write,
    })
}

/// Creates a non-blocking, close-on-exec socket.
fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn to_socket_addr(address: &socket2::SockAddr) -> io::Result<SocketAddr> {
    address
        .as_socket()
        .map(canonical)
        .ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
}

fn halves(socket: Socket) -> io::Result<(ReadHalf, WriteHalf)> {
    let stream = Rc::new(Stream::new(socket)?);
    let read = ReadHalf {
        stream: Rc::clone(&stream),
    };
    let write = WriteHalf {
        stream,
        files: FileSender::default(),
    };
    Ok((read, write))
}

pub(crate) struct ReadHalf {
    stream: Rc<Stream>,
}

impl ReadHalf {
    /// Reads into the spare capacity of `buffer`, which must not be zero.
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        self.stream.poll_read(context, buffer)
    }

    pub(crate) async fn wait_for_unread(&self, count: usize) -> io::Result<()> {
        self.stream.wait_for_unread(count).await
    }
}

pub(crate) struct WriteHalf {
    stream: Rc<Stream>,
    files: FileSender,
}

/// A handle to the kernel's byte counters for a stream. It does not keep the stream open.
pub(crate) struct Traffic(Weak<Stream>);

impl Traffic {
    /// Returns the counters, or `None` once the stream is closed.
    pub(crate) fn now(&self) -> Option<Transferred> {
        Some(self.0.upgrade()?.transferred())
    }

    pub(crate) fn has_peer_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|it| it.has_peer_closed())
    }
}

impl WriteHalf {
    pub(crate) fn traffic(&self) -> Traffic {
        Traffic(Rc::downgrade(&self.stream))
    }

    pub(crate) fn set_dead_peer_timeout(&self, limit: Duration) -> io::Result<()> {
        let probes = TcpKeepalive::new()
            .with_time(PROBE_INTERVAL)
            .with_interval(PROBE_INTERVAL);
        let socket = self.stream.socket();
        socket.set_tcp_keepalive(&probes)?;
        socket.set_tcp_user_timeout(Some(limit))
    }

    #[cfg(test)]
    pub(super) fn socket(&self) -> &Socket {
        self.stream.socket()
    }

    /// Sends chunks until the queue is empty.
    pub(crate) async fn send(&mut self, queue: &mut SendQueue) -> io::Result<()> {
        loop {
            match queue.front() {
                None => break,
                Some(Chunk::Memory(_)) => self.send_memory(queue).await?,
                // Boxed, so that a response from memory does not copy this large future.
                Some(Chunk::File { .. }) => Box::pin(self.files.send(&self.stream, queue)).await?,
            }
            if !queue.is_empty() {
                yield_if_due().await;
            }
        }
        self.files.end(&self.stream)
    }

    /// Reads the start of the file range at the front of the queue.
    pub(crate) async fn read_front(
        &mut self,
        queue: &SendQueue,
        size_max: u64,
    ) -> io::Result<Bytes> {
        self.files.read(queue, size_max).await
    }

    /// Sends some or all of the memory chunks at the front of the queue.
    async fn send_memory(&self, queue: &mut SendQueue) -> io::Result<()> {
        let sent = self
            .stream
            .when_writable(|socket| send_memory(socket, queue))
            .await?;
        queue.advance(ByteCount::from(sent).0);
        Ok(())
    }

    /// Shuts down writing. Dropping the read half then closes the connection instead of resetting
    /// it.
    #[expect(
        clippy::unused_async,
        reason = "the backend interface makes this method async"
    )]
    pub(crate) async fn finish(self) -> io::Result<()> {
        self.stream.finish()
    }
}

/// Sends memory chunks from the front of the queue in one system call.
fn send_memory(socket: &Socket, queue: &SendQueue) -> io::Result<usize> {
    // If more data follows, let the kernel coalesce it into full segments.
    let flags = |sent_chunks| {
        let has_more = sent_chunks < queue.len() || queue.is_continued;
        libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL | if has_more { libc::MSG_MORE } else { 0 }
    };
    // Most responses are a single chunk, for which send is cheaper than sendmsg.
    if queue.len() == 1
        && let Some(Chunk::Memory(bytes)) = queue.front()
    {
        let bytes = bytes.get(..SEND_SIZE_MAX).unwrap_or(bytes);
        return socket.send_with_flags(bytes, flags(1));
    }
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let mut remaining = SEND_SIZE_MAX;
    let mut used = 0;
    for (slice, bytes) in slices.iter_mut().zip(queue.leading_memory()) {
        let bytes = bytes.get(..remaining.min(bytes.len())).unwrap_or_default();
        *slice = IoSlice::new(bytes);
        remaining -= bytes.len();
        used += 1;
        if remaining == 0 {
            break;
        }
    }
    socket.send_vectored_with_flags(slices.get(..used).unwrap_or_default(), flags(used))
}
