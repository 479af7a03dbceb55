//! A TCP socket with optional TLS, for blocking and non-blocking use.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard};

use rustls::ClientConnection;

/// The most ciphertext to read with one system call.
const READ_SIZE: usize = 64 << 10;

/// A socket that one thread can write while another reads. Clones share one file descriptor,
/// because a run may have 10,000 connections.
///
/// With TLS, a write accepts all its bytes, and `flush` fails with `WouldBlock` until the kernel
/// has them. A read may leave decrypted bytes behind, which epoll does not report.
#[derive(Clone, Debug)]
pub(crate) struct Socket(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    tcp: TcpStream,
    tls: Option<Tls>,
}

/// Each direction has its own lock, and `session` is never held during a system call.
#[derive(Debug)]
struct Tls {
    session: Mutex<ClientConnection>,
    incoming: Mutex<Incoming>,
    /// Ciphertext that the kernel has not accepted yet.
    unsent: Mutex<VecDeque<u8>>,
}

#[derive(Debug, Default)]
struct Incoming {
    ciphertext: Vec<u8>,
    plaintext: VecDeque<u8>,
}

impl Socket {
    /// Runs the TLS handshake on a blocking stream.
    pub(crate) fn with_tls(mut tcp: TcpStream, mut session: ClientConnection) -> io::Result<Self> {
        while session.is_handshaking() || session.wants_write() {
            session.complete_io(&mut tcp).map_err(tls::explain)?;
        }
        session.set_buffer_limit(None);
        let tls = Tls {
            session: Mutex::new(session),
            incoming: Mutex::default(),
            unsent: Mutex::default(),
        };
        Ok(Self(Arc::new(Shared {
            tcp,
            tls: Some(tls),
        })))
    }

    pub(crate) fn set_nonblocking(&self) -> io::Result<()> {
        self.0.tcp.set_nonblocking(true)
    }

    /// Returns whether a read would succeed without new data from the network.
    pub(crate) fn has_buffered_data(&self) -> bool {
        self.0
            .tls
            .as_ref()
            .is_some_and(|tls| !lock(&tls.incoming).plaintext.is_empty())
    }
}

impl From<TcpStream> for Socket {
    fn from(tcp: TcpStream) -> Self {
        Self(Arc::new(Shared { tcp, tls: None }))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.tcp.as_fd()
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut tcp = &self.0.tcp;
        let Some(tls) = &self.0.tls else {
            return tcp.read(buffer);
        };
        let Incoming {
            ciphertext,
            plaintext,
        } = &mut *lock(&tls.incoming);
        ciphertext.resize(READ_SIZE, 0);
        while plaintext.is_empty() {
            let count = tcp.read(ciphertext)?;
            let (mut rest, mut session) = (&ciphertext[..count], lock(&tls.session));
            // Nothing is read at the end of the stream, or after the broker has closed the session.
            if rest.is_empty() {
                return Ok(0);
            }
            while !rest.is_empty() && session.read_tls(&mut rest)? > 0 {
                let state = session.process_new_packets();
                let state =
                    state.map_err(|it| tls::explain(io::Error::new(ErrorKind::InvalidData, it)))?;
                let ready = crate::units::count(state.plaintext_bytes_to_read());
                io::copy(&mut session.reader().take(ready), plaintext)?;
            }
        }
        plaintext.read(buffer)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.tls.is_none() {
            return (&self.0.tcp).write(bytes);
        }
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &self.0.tls else {
            return (&self.0.tcp).write_vectored(slices);
        };
        let written = {
            let (mut unsent, mut session) = (lock(&tls.unsent), lock(&tls.session));
            let written = session.writer().write_vectored(slices)?;
            while session.wants_write() {
                session.write_tls(&mut *unsent)?;
            }
            written
        };
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(written),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &self.0.tls else {
            return Ok(());
        };
        let mut unsent = lock(&tls.unsent);
        while !unsent.is_empty() {
            match (&self.0.tcp).write(unsent.as_slices().0) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => drop(unsent.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .lock()
        .expect("no thread panics while it uses a socket")
}
