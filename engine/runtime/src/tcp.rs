//! TCP listeners, connections and their write halves. The read half is [`FrameReader`].
//!
//! A connection is accepted on one shard and can be moved, as an [`Accepted`], to the shard that
//! will own it. It can be moved again between frames. Nagle's algorithm is disabled on every
//! connection.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use types::ByteCount;

use crate::chunk::{Chunk, SendQueue};
use crate::cipher::{BATCH_SIZE, Encrypted, SharedCipher};
use crate::contract::Transferred;
use crate::families::Families;
use crate::frame::{FrameReader, ReadBackend};

/// The longest wait for the kernel to accept the record that ends an encrypted stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

backend_enum! { ListenerBackend of Listener }

/// A shard-local listening socket.
pub struct Listener(ListenerBackend);

impl Listener {
    /// Listens on an address. With port 0, the system chooses a port. A wildcard address accepts
    /// both address families, and IPv4 peers have IPv4 addresses.
    ///
    /// Ports are never shared, so this fails with `AddrInUse` if another socket is listening there.
    /// See [`bind_retrying`].
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_for(address, Families::Both)
    }

    fn bind_for(address: SocketAddr, families: Families) -> io::Result<Self> {
        let backend = dispatch!(ListenerBackend => Listener::bind(address, families)?);
        Ok(Self(backend))
    }

    /// Returns the bound address, including the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        on_backend!(&self.0, ListenerBackend, listener => listener.local_addr())
    }

    /// Waits for the next connection. If the process is out of descriptors or memory, this retries
    /// instead of failing.
    pub async fn accept(&self) -> io::Result<Accepted> {
        let backend = on_backend!(
            &self.0, ListenerBackend as AcceptedBackend, listener => listener.accept().await?
        );
        Ok(Accepted {
            backend,
            unread: BytesMut::new(),
            encrypted: None,
        })
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({})", self.local_addr())
    }
}

/// Like [`Listener::bind`], but retries for one second while the address is in use. The kernel
/// takes a moment to release the port of a killed process.
///
/// If one of `neighbours` has the same port in the other address family, a wildcard address accepts
/// only its own.
pub async fn bind_retrying(address: SocketAddr, neighbours: &[SocketAddr]) -> io::Result<Listener> {
    const TIMEOUT: Duration = Duration::from_secs(1);
    const RETRY_INTERVAL: Duration = Duration::from_millis(20);
    let deadline = crate::now().after(TIMEOUT);
    loop {
        match Listener::bind_for(address, Families::beside(address, neighbours)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && crate::now() < deadline => {
                crate::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

backend_enum! { AcceptedBackend of Accepted }

/// An accepted connection that no shard currently owns. It is `Send`, and dropping it closes the
/// connection.
pub struct Accepted {
    backend: AcceptedBackend,
    /// Bytes that the previous owner read but did not consume.
    unread: BytesMut,
    encrypted: Option<Box<Encrypted>>,
}

impl Accepted {
    pub fn peer_addr(&self) -> SocketAddr {
        on_backend!(&self.backend, AcceptedBackend, accepted => accepted.peer_addr())
    }

    pub fn local_addr(&self) -> SocketAddr {
        on_backend!(&self.backend, AcceptedBackend, accepted => accepted.local_addr())
    }

    /// Registers the connection with the current shard.
    pub fn into_connection(self) -> io::Result<Connection> {
        let (peer, local) = (self.peer_addr(), self.local_addr());
        let (unread, encrypted) = (self.unread, self.encrypted);
        let (read, write) = match self.backend {
            AcceptedBackend::Uring(accepted) => {
                let (read, write) = accepted.into_halves()?;
                (ReadBackend::Uring(read), WriteBackend::Uring(write))
            }
            #[cfg(feature = "sim")]
            AcceptedBackend::Sim(accepted) => {
                let (read, write) = accepted.into_halves()?;
                (ReadBackend::Sim(read), WriteBackend::Sim(write))
            }
        };
        Ok(Connection {
            peer,
            local,
            unread,
            encrypted,
            read,
            write,
        })
    }

    /// Converts the connection to a blocking stream for use outside the shards, discarding any
    /// buffered bytes. Returns `None` in the simulator, and fails if the connection is encrypted.
    pub fn into_stream(self) -> io::Result<Option<std::net::TcpStream>> {
        if self.encrypted.is_some() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        match self.backend {
            AcceptedBackend::Uring(accepted) => accepted.into_stream().map(Some),
            #[cfg(feature = "sim")]
            AcceptedBackend::Sim(_) => Ok(None),
        }
    }

    /// Recombines a connection's halves, so that it can move to another shard. Unconsumed bytes
    /// and the cipher move with it.
    ///
    /// Fails if the connection is broken. Panics if the writer has unsent chunks, or if the halves
    /// belong to different connections.
    pub async fn reunite(reader: FrameReader, writer: ChunkWriter) -> io::Result<Self> {
        assert!(
            writer.queued() == ByteCount::ZERO,
            "the writer must be flushed"
        );
        let (read, unread) = reader.into_parts();
        let encrypted = writer.encryption.map(|encryption| {
            let cipher = Rc::into_inner(encryption.cipher);
            Box::new(
                cipher
                    .expect("only the two halves share the cipher")
                    .into_inner(),
            )
        });
        let backend = match (read, writer.half) {
            (ReadBackend::Uring(read), WriteBackend::Uring(write)) => {
                AcceptedBackend::Uring(crate::uring::Accepted::reunite(read, write).await?)
            }
            #[cfg(feature = "sim")]
            (ReadBackend::Sim(read), WriteBackend::Sim(write)) => {
                AcceptedBackend::Sim(crate::sim::Accepted::reunite(read, write).await)
            }
            #[cfg(feature = "sim")]
            _ => unreachable!("the halves belong to different backends"),
        };
        Ok(Self {
            backend,
            unread,
            encrypted,
        })
    }
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Accepted({} from {})",
            self.local_addr(),
            self.peer_addr()
        )
    }
}

const _: () = {
    const fn assert_send<T: Send>() {}
    assert_send::<Accepted>();
};

backend_enum! { WriteBackend of WriteHalf }

/// A connection owned by the current shard.
pub struct Connection {
    peer: SocketAddr,
    local: SocketAddr,
    unread: BytesMut,
    encrypted: Option<Box<Encrypted>>,
    read: ReadBackend,
    write: WriteBackend,
}

/// Opens a connection.
///
/// Fails with `ConnectionRefused` if nothing is listening on the address.
pub async fn connect(address: SocketAddr) -> io::Result<Connection> {
    match crate::backend::current() {
        crate::backend::Kind::Uring => {
            let connected = crate::uring::connect(address).await?;
            Ok(Connection {
                peer: connected.peer,
                local: connected.local,
                unread: BytesMut::new(),
                encrypted: None,
                read: ReadBackend::Uring(connected.read),
                write: WriteBackend::Uring(connected.write),
            })
        }
        #[cfg(feature = "sim")]
        crate::backend::Kind::Sim => {
            let connected = crate::sim::connect(address).await?;
            Ok(Connection {
                peer: connected.peer,
                local: connected.local,
                unread: BytesMut::new(),
                encrypted: None,
                read: ReadBackend::Sim(connected.read),
                write: WriteBackend::Sim(connected.write),
            })
        }
    }
}

impl Connection {
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Returns a handle to the connection's byte counters, which can be read while both halves are
    /// blocked.
    pub fn traffic(&self) -> Traffic {
        Traffic(on_backend!(&self.write, WriteBackend as TrafficBackend, half => half.traffic()))
    }

    /// Makes the connection fail if the peer acknowledges nothing for `limit`. Keepalive probes
    /// extend this to idle connections.
    pub fn set_dead_peer_timeout(&self, limit: Duration) -> io::Result<()> {
        match &self.write {
            WriteBackend::Uring(half) => half.set_dead_peer_timeout(limit),
            // The simulated network has no retransmission backoff. It delivers as soon as the link
            // is restored.
            #[cfg(feature = "sim")]
            WriteBackend::Sim(_) => {
                let _ = limit;
                Ok(())
            }
        }
    }

    /// Splits the connection into halves that separate tasks can drive.
    ///
    /// Dropping both without calling [`ChunkWriter::close`] resets the connection.
    pub fn split(self) -> (FrameReader, ChunkWriter) {
        let mut reader = FrameReader::new(self.read, self.unread);
        let mut writer = ChunkWriter {
            half: self.write,
            queue: SendQueue::default(),
            encryption: None,
        };
        if let Some(encrypted) = self.encrypted {
            let cipher = Rc::new(RefCell::new(*encrypted));
            reader.set_cipher(Rc::clone(&cipher));
            writer.set_cipher(cipher);
        }
        (reader, writer)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({} to {})", self.local, self.peer)
    }
}

backend_enum! { TrafficBackend of Traffic }

/// A handle to a connection's byte counters. It does not keep the connection open.
pub struct Traffic(TrafficBackend);

impl Traffic {
    /// Returns the current counters, or zeros once the connection is closed.
    pub fn now(&self) -> Transferred {
        on_backend!(&self.0, TrafficBackend, traffic => traffic.now()).unwrap_or_default()
    }

    /// Returns whether the peer has closed or reset the connection, without reading. A close is not
    /// seen while it waits behind data for which the socket has no room.
    pub fn has_peer_closed(&self) -> bool {
        on_backend!(&self.0, TrafficBackend, traffic => traffic.has_peer_closed())
    }
}

impl fmt::Debug for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Traffic({:?})", self.now())
    }
}

/// The write half of a connection.
///
/// Chunks are queued and then flushed together. Adjacent memory chunks are sent in one system call,
/// and file ranges are sent zero-copy unless the connection is encrypted.
pub struct ChunkWriter {
    half: WriteBackend,
    queue: SendQueue,
    encryption: Option<Box<Encryption>>,
}

/// The state of an encrypted connection's write half.
struct Encryption {
    cipher: SharedCipher,
    /// Records that the kernel has not accepted yet.
    unsent: SendQueue,
}

impl Encryption {
    /// Encrypts and sends the queue in batches. No data is held in a local variable across an
    /// `await`, which makes this cancel-safe.
    async fn send(&mut self, half: &mut WriteBackend, queue: &mut SendQueue) -> io::Result<()> {
        loop {
            if !self.unsent.is_empty() {
                self.unsent.is_continued = !queue.is_empty();
                on_backend!(&mut *half, WriteBackend, half => half.send(&mut self.unsent).await)?;
                if queue.is_empty() {
                    return Ok(());
                }
                crate::yield_if_due().await;
            }
            while !queue.is_empty() && !self.cipher.borrow().has_batch() {
                if let Some(Chunk::File { .. }) = queue.front() {
                    let size = ByteCount::from(BATCH_SIZE).0;
                    let content = on_backend!(
                        &mut *half, WriteBackend, half => half.read_front(queue, size).await
                    )?;
                    if content.is_empty() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    queue.load_front(content);
                }
                self.cipher.borrow_mut().encrypt(queue)?;
            }
            self.take_records();
        }
    }

    fn take_records(&mut self) {
        let records = self.cipher.borrow_mut().take_outgoing();
        self.unsent.push(Chunk::Memory(records));
    }
}

impl ChunkWriter {
    /// Encrypts everything that is flushed from now on.
    pub(crate) fn set_cipher(&mut self, cipher: SharedCipher) {
        let unsent = SendQueue::default();
        self.encryption = Some(Box::new(Encryption { cipher, unsent }));
    }

    /// Returns about how much memory a flush of the queued chunks needs for encryption. This is
    /// zero for a plaintext connection, and never more than 256 KiB.
    pub fn encryption_memory(&self) -> ByteCount {
        match self.encryption {
            None => ByteCount::ZERO,
            Some(_) => ByteCount(2 * self.queued().0).min(ByteCount::from(2 * BATCH_SIZE)),
        }
    }

    /// Queues a chunk without doing any I/O.
    pub fn queue(&mut self, chunk: Chunk) {
        self.queue.push(chunk);
    }

    /// Returns the number of queued bytes that the kernel has not accepted yet.
    pub fn queued(&self) -> ByteCount {
        let unsent = self.encryption.as_ref().map_or(0, |it| it.unsent.size().0);
        ByteCount(self.queue.size().0 + unsent)
    }

    /// Sends all queued chunks, and returns once the kernel has accepted them.
    ///
    /// This method is cancel-safe. Accepted bytes leave the queue immediately, so
    /// [`ChunkWriter::queued`] shows whether a cancelled flush made progress. The connection is
    /// unusable after an error.
    pub async fn flush(&mut self) -> io::Result<()> {
        if self.queued() == ByteCount::ZERO {
            return Ok(());
        }
        let queue = &mut self.queue;
        if let Some(encryption) = &mut self.encryption {
            // Boxed, so that the futures of plaintext connections stay small.
            return Box::pin(encryption.send(&mut self.half, queue)).await;
        }
        on_backend!(&mut self.half, WriteBackend, half => half.send(queue).await)
    }

    /// Flushes, then shuts down writing. The peer sees EOF after the data.
    pub async fn close(mut self) -> io::Result<()> {
        self.flush().await?;
        if let Some(encryption) = &mut self.encryption {
            let closed = {
                let encrypted = &mut *encryption.cipher.borrow_mut();
                encrypted.cipher.close(&mut encrypted.records)
            };
            encryption.take_records();
            // The closing record is a courtesy. The peer may be gone, or may have stopped reading.
            if closed.is_ok() {
                let _sent = Box::pin(crate::timeout(CLOSE_TIMEOUT, self.flush())).await;
            }
        }
        on_backend!(self.half, WriteBackend, half => half.finish().await)
    }
}

impl fmt::Debug for ChunkWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkWriter({} queued)", self.queued())
    }
}
