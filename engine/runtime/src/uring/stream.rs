//! A connected socket of this shard, shared by its two halves and by what sends files.

use std::cell::Cell;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use socket2::{SockAddr, Socket};

use super::poller::Registration;
use super::{context, sys};

/// Bytes in one send: about 100 us of copying, so that a large answer yields in between.
pub(super) const SEND_SIZE_MAX: usize = 512 * 1024;

/// Bytes in one receive, for the same reason.
const RECEIVE_SIZE_MAX: usize = 512 * 1024;

/// A socket that never waits by itself. Dropped before [`Stream::finish`], it aborts the connection.
pub(super) struct Stream {
    registration: Registration,
    /// `None` once it was taken.
    socket: Option<Socket>,
    finished: Cell<bool>,
}

impl Stream {
    pub(super) fn new(socket: Socket) -> io::Result<Self> {
        Ok(Self {
            registration: context::with(|context| Registration::new(&context.poller, &socket))?,
            socket: Some(socket),
            finished: Cell::new(false),
        })
    }

    /// Returns the socket, for system calls that do not wait.
    pub(super) fn socket(&self) -> &Socket {
        let socket = self.socket.as_ref();
        socket.expect("a stream has its socket until it ends")
    }

    /// Takes the socket, which the shard's poller forgets, and the other side's address.
    pub(super) fn into_socket(mut self) -> io::Result<(Socket, SockAddr)> {
        let peer = self.socket().peer_addr()?;
        self.registration.withdraw(self.socket())?;
        let socket = self.socket.take();
        Ok((socket.expect("just seen"), peer))
    }

    /// Waits until a write may succeed.
    pub(super) async fn writable(&self) {
        self.registration.writable().await;
    }

    /// Sends what the socket takes now, which may be nothing.
    pub(super) fn send_now(&self, bytes: &[u8]) -> io::Result<usize> {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        match self.socket().send_with_flags(bytes, flags) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.registration.write_blocked();
                Ok(0)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
            result => result,
        }
    }

    /// Calls until it does not block, waiting for room in between.
    pub(super) async fn when_writable(
        &self,
        mut call: impl FnMut(&Socket) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            match call(self.socket()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.write_blocked();
                    self.registration.writable().await;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    /// Reads into the spare capacity of `buffer`, of which there is some.
    pub(super) fn poll_read(
        &self,
        context: &Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        debug_assert!(buffer.capacity() > buffer.len(), "there is room for a byte");
        loop {
            ready!(self.registration.poll_readable(context));
            let room = (buffer.capacity() - buffer.len()).min(RECEIVE_SIZE_MAX);
            match sys::receive(self.socket().as_fd(), buffer, room) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.read_blocked();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(received) => {
                    if received < room && received > 0 {
                        self.registration.read_short();
                    }
                    return Poll::Ready(Ok(received));
                }
            }
        }
    }

    /// Ends the writing direction.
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
            // A close without this would send what is left and look like an orderly end.
            if let Err(error) = socket.set_linger(Some(Duration::ZERO)) {
                tracing::debug!(%error, "cannot reset a connection: closing it normally");
            }
        }
    }
}
