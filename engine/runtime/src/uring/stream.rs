//! A connected socket on this shard, shared by its read half, write half and file sender.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use socket2::{SockAddr, Socket};
use types::ByteCount;

use super::poller::Registration;
use super::{context, sys};
use crate::contract::Transferred;

/// The maximum size of one send. Copying it takes about 100 us, so a large response yields between
/// sends.
pub(super) const SEND_SIZE_MAX: usize = 512 * 1024;

/// The maximum size of one receive, for the same reason.
const RECEIVE_SIZE_MAX: usize = 512 * 1024;

/// The size of the largest TCP segment. The kernel closes a window that has less space.
const SEGMENT_SIZE_MAX: usize = 64 * 1024;

/// A socket with non-blocking I/O. Dropping it before [`Stream::finish`] resets the connection.
pub(super) struct Stream {
    registration: Registration,
    /// `None` after `into_socket`.
    socket: Option<Socket>,
    finished: Cell<bool>,
    /// The bytes that this shard has read from the socket and written to it.
    read: Cell<usize>,
    written: Cell<usize>,
}

impl Stream {
    pub(super) fn new(socket: Socket) -> io::Result<Self> {
        Ok(Self {
            registration: context::with(|context| Registration::new(&context.poller, &socket))?,
            socket: Some(socket),
            finished: Cell::new(false),
            read: Cell::new(0),
            written: Cell::new(0),
        })
    }

    /// Returns the socket, which must only be used for non-blocking calls.
    pub(super) fn socket(&self) -> &Socket {
        let socket = self.socket.as_ref();
        socket.expect("the socket is only taken by `into_socket`")
    }

    /// Deregisters the socket from the shard's poller, and returns it with the peer's address.
    pub(super) fn into_socket(mut self) -> io::Result<(Socket, SockAddr)> {
        let peer = self.socket().peer_addr()?;
        self.registration.deregister(self.socket())?;
        let socket = self.socket.take();
        Ok((socket.expect("the socket has not been taken yet"), peer))
    }

    /// Waits until a write may succeed.
    pub(super) async fn writable(&self) {
        self.registration.writable().await;
    }

    /// Sends as much as the socket accepts without blocking, which may be nothing.
    pub(super) fn send_now(&self, bytes: &[u8]) -> io::Result<usize> {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let sent = self.try_write(|socket| socket.send_with_flags(bytes, flags))?;
        Ok(sent.unwrap_or(0))
    }

    /// Returns the result of `call`, or `None` if the send buffer is full.
    pub(super) fn try_write(
        &self,
        mut call: impl FnMut(&Socket) -> io::Result<usize>,
    ) -> io::Result<Option<usize>> {
        loop {
            match call(self.socket()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.write_blocked();
                    return Ok(None);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
                Ok(count) => {
                    self.written.update(|written| written + count);
                    return Ok(Some(count));
                }
            }
        }
    }

    /// Retries `call` until it does not return `WouldBlock`, waiting for writability in between.
    pub(super) async fn when_writable(
        &self,
        mut call: impl FnMut(&Socket) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            match self.try_write(&mut call)? {
                Some(count) => return Ok(count),
                None => self.writable().await,
            }
        }
    }

    /// Reads into the spare capacity of `buffer`, which must not be zero.
    pub(super) fn poll_read(
        &self,
        context: &Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        debug_assert!(buffer.capacity() > buffer.len(), "no spare capacity");
        loop {
            ready!(self.registration.poll_readable(context));
            let capacity = (buffer.capacity() - buffer.len()).min(RECEIVE_SIZE_MAX);
            match sys::receive(self.socket().as_fd(), buffer, capacity) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.read_blocked();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(received) => {
                    self.read.update(|read| read + received);
                    if received < capacity && received > 0 {
                        self.registration.read_short();
                    }
                    return Poll::Ready(Ok(received));
                }
            }
        }
    }

    /// Waits until `count` bytes can be read or the stream has ended, and reads none of them.
    pub(super) async fn wait_for_unread(&self, count: usize) -> io::Result<()> {
        let mut low_watermark = None;
        // The kernel reports a socket early if its window is closed for a moment.
        while !self.registration.has_ended() && sys::unread(self.socket().as_fd())? < count {
            if low_watermark.is_none() {
                low_watermark = Some(LowWatermark::raise(self, count));
            }
            self.registration.read_blocked();
            poll_fn(|context| self.registration.poll_readable(context)).await;
        }
        Ok(())
    }

    /// Returns the kernel's byte counters. gVisor keeps none, and the shard's own then show progress
    /// in larger steps.
    pub(super) fn transferred(&self) -> Transferred {
        match sys::transferred(self.socket().as_fd()) {
            Ok(counts) if counts.received > 0 || self.read.get() == 0 => counts,
            Ok(_) | Err(_) => Transferred {
                received: ByteCount::from(self.read.get()).0,
                acknowledged: ByteCount::from(self.written.get()).0,
            },
        }
    }

    pub(super) fn has_peer_closed(&self) -> bool {
        sys::has_peer_closed(self.socket().as_fd())
    }

    /// Shuts down writing.
    pub(super) fn finish(&self) -> io::Result<()> {
        self.finished.set(true);
        self.socket().shutdown(Shutdown::Write)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(socket) = &self.socket
            && !self.finished.get()
        {
            // A zero linger time makes the close send RST. Otherwise the peer would see the
            // remaining data and a normal EOF.
            if let Err(error) = socket.set_linger(Some(Duration::ZERO)) {
                tracing::debug!(%error, "cannot reset a connection: closing it normally");
            }
        }
    }
}

/// A raised `SO_RCVLOWAT`, which is lowered on drop. A kernel without that option only wakes the
/// reader more often and holds fewer bytes, so errors are ignored.
struct LowWatermark<'a>(&'a Stream);

impl<'a> LowWatermark<'a> {
    fn raise(stream: &'a Stream, count: usize) -> Self {
        let socket = stream.socket();
        // The window closes before a buffer is full, so the first call grows it with a margin.
        for size in [count + count / 2 + SEGMENT_SIZE_MAX, count] {
            let _unsupported = sys::set_low_watermark(socket.as_fd(), size);
        }
        // Only a receive announces the larger window. The sender would probe for it after 200 ms.
        let flags = libc::MSG_PEEK | libc::MSG_DONTWAIT;
        let _peeked = socket.recv_with_flags(&mut [MaybeUninit::uninit()], flags);
        Self(stream)
    }
}

impl Drop for LowWatermark<'_> {
    fn drop(&mut self) {
        let _unsupported = sys::set_low_watermark(self.0.socket().as_fd(), 1);
        self.0.registration.read_resumed();
    }
}
