//! A TCP socket with optional TLS, which one thread can read while another writes.

use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustls::ClientConnection;

use crate::error::Error;
use crate::security::Security;

/// The number of encrypted bytes that are exchanged with the kernel at once.
const BUFFER_SIZE: usize = 64 * 1024;

/// A connected socket. The TLS state is locked only to encrypt or decrypt, never while waiting.
pub struct Socket {
    tcp: TcpStream,
    tls: Option<Arc<Mutex<ClientConnection>>>,
    received: Vec<u8>,
    /// The part of `received` that has not been decrypted yet.
    undecrypted: Range<usize>,
    /// Encrypted bytes that the kernel has not accepted yet.
    unsent: Vec<u8>,
    is_blocking: bool,
}

impl Socket {
    /// Connects to the first reachable address that the host name resolves to, and completes the
    /// TLS handshake if there is one. The timeout applies to each step, and to later writes.
    pub fn connect(address: &str, security: &Security, timeout: Duration) -> Result<Self, Error> {
        let mut tcp = dial(address, timeout).map_err(|source| Error::Unreachable {
            address: address.to_owned(),
            source,
        })?;
        let mut tls = security.tls(address)?;
        if let Some(tls) = &mut tls {
            handshake(tls, &mut tcp, timeout).map_err(|source| {
                let (address, is_rejected) = (address.to_owned(), is_tls_error(&source));
                let source = tls::explain(source);
                if is_rejected {
                    Error::Tls { address, source }
                } else {
                    // The broker may be stopping, so other brokers are worth a try.
                    let reason = format!("the TLS handshake did not finish: {source}");
                    let source = io::Error::other(reason);
                    Error::Unreachable { address, source }
                }
            })?;
        }
        Ok(Self::new(tcp, tls.map(|tls| Arc::new(Mutex::new(tls)))))
    }

    /// Wraps a connected socket that does not use TLS.
    pub fn plaintext(tcp: TcpStream) -> Self {
        Self::new(tcp, None)
    }

    fn new(tcp: TcpStream, tls: Option<Arc<Mutex<ClientConnection>>>) -> Self {
        Self {
            tcp,
            tls,
            received: Vec::new(),
            undecrypted: 0..0,
            unsent: Vec::new(),
            is_blocking: true,
        }
    }

    /// Returns a second handle. Only one of the two may ever read, and only one may write.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self::new(self.tcp.try_clone()?, self.tls.clone()))
    }

    /// Returns the underlying socket, for its options and for shutting it down.
    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Switches between blocking and non-blocking I/O. With TLS, a non-blocking write accepts all
    /// of its bytes, and `flush` fails with `WouldBlock` until the kernel has them.
    pub fn set_blocking(&mut self, is_blocking: bool) -> io::Result<()> {
        self.is_blocking = is_blocking;
        if let Some(tls) = &self.tls {
            lock(tls).set_buffer_limit(is_blocking.then_some(BUFFER_SIZE));
        }
        self.tcp.set_nonblocking(!is_blocking)
    }

    /// Returns whether a read has left bytes behind, which epoll does not report.
    pub fn has_buffered_data(&self) -> bool {
        !self.undecrypted.is_empty() || self.tls.as_ref().is_some_and(|it| !lock(it).wants_read())
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else {
            return self.tcp.read(buffer);
        };
        loop {
            let mut connection = lock(tls);
            match connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            if !self.undecrypted.is_empty() {
                let mut bytes = &self.received[self.undecrypted.clone()];
                self.undecrypted.start += connection.read_tls(&mut bytes)?;
                let processed = connection.process_new_packets();
                processed.map_err(|error| tls::explain(io::Error::other(error)))?;
                continue;
            }
            drop(connection);
            self.received.resize(BUFFER_SIZE, 0);
            let count = self.tcp.read(&mut self.received)?;
            if count == 0 {
                // Frames have lengths, so a missing close_notify cannot hide a truncation.
                return Ok(0);
            }
            self.undecrypted = 0..count;
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls {
            Some(_) => self.write_vectored(&[IoSlice::new(bytes)]),
            None => self.tcp.write(bytes),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &self.tls else {
            return self.tcp.write_vectored(slices);
        };
        let mut connection = lock(tls);
        let count = connection.writer().write_vectored(slices)?;
        while connection.wants_write() {
            connection.write_tls(&mut self.unsent)?;
        }
        drop(connection);
        match self.flush() {
            Err(error) if self.is_blocking || error.kind() != io::ErrorKind::WouldBlock => {
                Err(error)
            }
            _ => Ok(count),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.tcp.write(&self.unsent) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => drop(self.unsent.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.tcp.fmt(f)
    }
}

fn lock(tls: &Mutex<ClientConnection>) -> MutexGuard<'_, ClientConnection> {
    tls.lock().unwrap_or_else(PoisonError::into_inner)
}

fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                // A broker that accepts no data for this long is considered dead.
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn handshake(tls: &mut ClientConnection, tcp: &mut TcpStream, timeout: Duration) -> io::Result<()> {
    tcp.set_read_timeout(Some(timeout))?;
    while tls.is_handshaking() {
        tls.complete_io(tcp)?;
    }
    tcp.set_read_timeout(None)
}

fn is_tls_error(error: &io::Error) -> bool {
    (error.get_ref()).is_some_and(|cause| cause.downcast_ref::<rustls::Error>().is_some())
}
