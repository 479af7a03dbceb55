//! TCP listeners, connections and their write halves. The read half is [`FrameReader`].
//!
//! A connection is accepted on one shard and can be moved, as an [`Accepted`], to the shard that
//! will own it. It can be moved again between frames. Nagle's algorithm is disabled on every
//! connection.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use types::ByteCount;

use crate::chunk::{Chunk, SendQueue};
use crate::contract::Transferred;
use crate::frame::{ConnectionLimits, FrameReader, ReadArm};

arms! { ListenerArm of Listener }

/// A shard-local listening socket.
pub struct Listener(ListenerArm);

impl Listener {
    /// Listens on an address. With port 0, the system chooses a port.
    ///
    /// Ports are never shared, so this fails with `AddrInUse` if another socket is listening there.
    /// See [`bind_retrying`].
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self(ambient!(ListenerArm => Listener::bind(address)?)))
    }

    /// Returns the bound address, including the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        on_arm!(&self.0, ListenerArm, listener => listener.local_addr())
    }

    /// Waits for the next connection. If the process is out of descriptors or memory, this retries
    /// instead of failing.
    pub async fn accept(&self) -> io::Result<Accepted> {
        let arm = on_arm!(
            &self.0, ListenerArm as AcceptedArm, listener => listener.accept().await?
        );
        Ok(Accepted {
            arm,
            unread: BytesMut::new(),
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
pub async fn bind_retrying(address: SocketAddr) -> io::Result<Listener> {
    const PATIENCE: Duration = Duration::from_secs(1);
    const PAUSE: Duration = Duration::from_millis(20);
    let give_up = crate::now().after(PATIENCE);
    loop {
        match Listener::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && crate::now() < give_up => {
                crate::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

arms! { AcceptedArm of Accepted }

/// An accepted connection that no shard currently owns. It is `Send`, and dropping it closes the
/// connection.
pub struct Accepted {
    arm: AcceptedArm,
    /// Bytes that the previous owner read but did not consume.
    unread: BytesMut,
}

impl Accepted {
    pub fn peer_addr(&self) -> SocketAddr {
        on_arm!(&self.arm, AcceptedArm, accepted => accepted.peer_addr())
    }

    pub fn local_addr(&self) -> SocketAddr {
        on_arm!(&self.arm, AcceptedArm, accepted => accepted.local_addr())
    }

    /// Registers the connection with the current shard.
    pub fn into_connection(self, limits: ConnectionLimits) -> io::Result<Connection> {
        let (peer, local) = (self.peer_addr(), self.local_addr());
        let unread = self.unread;
        match self.arm {
            #[cfg(feature = "uring")]
            AcceptedArm::Uring(accepted) => {
                let (read, write) = accepted.into_halves()?;
                Ok(Connection {
                    peer,
                    local,
                    limits,
                    unread,
                    read: ReadArm::Uring(read),
                    write: WriteArm::Uring(write),
                })
            }
            #[cfg(feature = "sim")]
            AcceptedArm::Sim(accepted) => {
                let (read, write) = accepted.into_halves()?;
                Ok(Connection {
                    peer,
                    local,
                    limits,
                    unread,
                    read: ReadArm::Sim(read),
                    write: WriteArm::Sim(write),
                })
            }
        }
    }

    /// Converts the connection to a blocking stream for use outside the shards, discarding any
    /// buffered bytes. Returns `None` in the simulator.
    pub fn into_stream(self) -> io::Result<Option<std::net::TcpStream>> {
        match self.arm {
            #[cfg(feature = "uring")]
            AcceptedArm::Uring(accepted) => accepted.into_stream().map(Some),
            #[cfg(feature = "sim")]
            AcceptedArm::Sim(_) => Ok(None),
        }
    }

    /// Recombines a connection's halves, so that it can move to another shard. Unconsumed bytes
    /// move with it.
    ///
    /// Fails if the connection is broken. Panics if the writer has unsent chunks, or if the halves
    /// belong to different connections.
    pub async fn reunite(reader: FrameReader, writer: ChunkWriter) -> io::Result<Self> {
        assert!(writer.queue.is_empty(), "what is queued has been flushed");
        let (read, unread) = reader.into_parts();
        let arm = match (read, writer.half) {
            #[cfg(feature = "uring")]
            (ReadArm::Uring(read), WriteArm::Uring(write)) => {
                AcceptedArm::Uring(crate::uring::Accepted::reunite(read, write).await?)
            }
            #[cfg(feature = "sim")]
            (ReadArm::Sim(read), WriteArm::Sim(write)) => {
                AcceptedArm::Sim(crate::sim::Accepted::reunite(read, write).await)
            }
            #[cfg(all(feature = "uring", feature = "sim"))]
            _ => unreachable!("a connection is of one arm"),
        };
        Ok(Self { arm, unread })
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
    const fn sendable<T: Send>() {}
    sendable::<Accepted>();
};

arms! { WriteArm of WriteHalf }

/// A connection owned by the current shard.
pub struct Connection {
    peer: SocketAddr,
    local: SocketAddr,
    limits: ConnectionLimits,
    unread: BytesMut,
    read: ReadArm,
    write: WriteArm,
}

/// Opens a connection.
///
/// Fails with `ConnectionRefused` if nothing is listening on the address.
pub async fn connect(address: SocketAddr, limits: ConnectionLimits) -> io::Result<Connection> {
    match crate::arm::current() {
        #[cfg(feature = "uring")]
        crate::arm::Kind::Uring => {
            let connected = crate::uring::connect(address).await?;
            Ok(Connection {
                peer: connected.peer,
                local: connected.local,
                limits,
                unread: BytesMut::new(),
                read: ReadArm::Uring(connected.read),
                write: WriteArm::Uring(connected.write),
            })
        }
        #[cfg(feature = "sim")]
        crate::arm::Kind::Sim => {
            let connected = crate::sim::connect(address).await?;
            Ok(Connection {
                peer: connected.peer,
                local: connected.local,
                limits,
                unread: BytesMut::new(),
                read: ReadArm::Sim(connected.read),
                write: WriteArm::Sim(connected.write),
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
        Traffic(on_arm!(&self.write, WriteArm as TrafficArm, half => half.traffic()))
    }

    /// Makes the connection fail if the peer acknowledges nothing for `limit`. Keepalive probes
    /// extend this to idle connections.
    pub fn limit_silence(&self, limit: Duration) -> io::Result<()> {
        match &self.write {
            #[cfg(feature = "uring")]
            WriteArm::Uring(half) => half.limit_silence(limit),
            // The simulated network has no retransmission backoff. It delivers as soon as the link
            // is restored.
            #[cfg(feature = "sim")]
            WriteArm::Sim(_) => {
                let _ = limit;
                Ok(())
            }
        }
    }

    /// Splits the connection into halves that separate tasks can drive.
    ///
    /// Dropping both without calling [`ChunkWriter::close`] resets the connection.
    pub fn split(self) -> (FrameReader, ChunkWriter) {
        let reader = FrameReader::new(self.read, self.unread, self.limits);
        let writer = ChunkWriter {
            half: self.write,
            queue: SendQueue::default(),
        };
        (reader, writer)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({} to {})", self.local, self.peer)
    }
}

arms! { TrafficArm of Traffic }

/// A handle to a connection's byte counters. It does not keep the connection open.
pub struct Traffic(TrafficArm);

impl Traffic {
    /// Returns the current counters, or zeros once the connection is closed.
    pub fn now(&self) -> Transferred {
        on_arm!(&self.0, TrafficArm, traffic => traffic.now()).unwrap_or_default()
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
/// and file ranges are sent zero-copy.
pub struct ChunkWriter {
    half: WriteArm,
    queue: SendQueue,
}

impl ChunkWriter {
    /// Queues a chunk without doing any I/O.
    pub fn queue(&mut self, chunk: Chunk) {
        self.queue.push(chunk);
    }

    /// Returns the number of queued bytes that the kernel has not accepted yet.
    pub fn queued(&self) -> ByteCount {
        self.queue.size()
    }

    /// Sends all queued chunks, and returns once the kernel has accepted them.
    ///
    /// This method is cancel-safe. Accepted bytes leave the queue immediately, so
    /// [`ChunkWriter::queued`] shows whether a cancelled flush made progress. The connection is
    /// unusable after an error.
    pub async fn flush(&mut self) -> io::Result<()> {
        if self.queue.is_empty() {
            return Ok(());
        }
        let queue = &mut self.queue;
        on_arm!(&mut self.half, WriteArm, half => half.send(queue).await)
    }

    /// Flushes, then shuts down writing. The peer sees EOF after the data.
    pub async fn close(mut self) -> io::Result<()> {
        self.flush().await?;
        on_arm!(self.half, WriteArm, half => half.finish().await)
    }
}

impl fmt::Debug for ChunkWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkWriter({} queued)", self.queued())
    }
}
