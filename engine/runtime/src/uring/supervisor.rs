//! The supervisor's thread, which reaches the sockets of a hung shard through `/proc/self/fd`.
//!
//! Sharing a handle for each connection would cost every healthy node a descriptor or a lock.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use bytes::Buf as _;
use socket2::Socket;

use super::sys;
use crate::cipher::{BATCH_SIZE, Cipher, Records};
use crate::ports::{NewCipher, Ports};

/// The most connections that one call refuses and that wait for their response, so that a flood
/// cannot hold up the checks.
const REFUSALS_MAX: usize = 256;

/// The interval at which refused connections are polled, and the number of polls of each.
const STEP: Duration = Duration::from_millis(10);
const STEPS_MAX: u32 = 500;

pub(crate) struct Supervisor {
    /// Dropping it ends the thread.
    _running: Sender<()>,
}

impl Supervisor {
    pub(crate) fn start(
        interval: Duration,
        mut check: impl FnMut(&dyn Ports) + Send + 'static,
    ) -> io::Result<Self> {
        let (running, stopped) = mpsc::channel();
        let builder = thread::Builder::new().name("supervisor".to_owned());
        builder.spawn(move || {
            let ports = ProcessPorts::default();
            while stopped.recv_timeout(ports.serve(interval)) == Err(RecvTimeoutError::Timeout) {
                check(&ports);
            }
        })?;
        Ok(Self { _running: running })
    }
}

#[derive(Default)]
struct ProcessPorts {
    /// The oldest comes first.
    refusals: RefCell<VecDeque<Refusal>>,
}

impl ProcessPorts {
    /// Serves the refused connections for up to `time`, and returns what is left of it.
    fn serve(&self, mut time: Duration) -> Duration {
        let mut refusals = self.refusals.borrow_mut();
        loop {
            refusals.retain_mut(|it| match it.advance() {
                Ok(is_open) => is_open,
                Err(error) => error.kind() == io::ErrorKind::WouldBlock,
            });
            if refusals.is_empty() || time < STEP {
                return time;
            }
            thread::sleep(STEP);
            time -= STEP;
        }
    }
}

impl Ports for ProcessPorts {
    fn disconnect(&self, listener: SocketAddr) {
        for socket in sockets_at(listener).filter(|it| it.peer_addr().is_ok()) {
            let _closed = socket.shutdown(Shutdown::Both);
        }
    }

    fn refuse(&self, listener: SocketAddr, response: &[u8], cipher: Option<NewCipher<'_>>) {
        let is_listener = |it: &Socket| it.is_listener().unwrap_or(false);
        // Each address family may have its own listener on the port. They do not block.
        let listeners: Vec<_> = sockets_at(listener).filter(is_listener).collect();
        let accept = || listeners.iter().find_map(|it| Some(it.accept().ok()?.0));
        let pending = std::iter::from_fn(accept).take(REFUSALS_MAX);
        if response.is_empty() {
            pending.for_each(drop);
            return;
        }
        let mut refusals = self.refusals.borrow_mut();
        refusals.extend(pending.filter_map(|it| Refusal::new(it, response, cipher).ok()));
        let excess = refusals.len().saturating_sub(REFUSALS_MAX);
        refusals.drain(..excess);
    }
}

/// A connection that gets a fixed response.
struct Refusal {
    socket: Socket,
    cipher: Option<Box<dyn Cipher>>,
    records: Records,
    /// `None` once it is among the outgoing records.
    response: Option<Vec<u8>>,
    steps: u32,
}

impl Refusal {
    fn new(socket: Socket, response: &[u8], cipher: Option<NewCipher<'_>>) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            cipher: cipher.map(|start| start()).transpose()?,
            records: Records::default(),
            response: Some(response.to_vec()),
            steps: 0,
        })
    }

    /// Reads and writes once, and returns whether the connection stays open. The client closes it
    /// first, because closing with unread data would reset it, and could lose the response.
    fn advance(&mut self) -> io::Result<bool> {
        self.steps += 1;
        if self.steps > STEPS_MAX || self.records.incoming.len() > BATCH_SIZE {
            return Ok(false);
        }
        self.send()?;
        let mut received = [0; 16 * 1024];
        let count = self.socket.read(&mut received)?;
        if count > 0 && self.response.is_some() {
            self.receive(&received[..count])?;
            self.send()?;
        }
        Ok(count > 0)
    }

    fn receive(&mut self, bytes: &[u8]) -> io::Result<()> {
        let records = &mut self.records;
        let Some(cipher) = &mut self.cipher else {
            records
                .outgoing
                .extend(self.response.take().iter().flatten());
            return Ok(());
        };
        records.incoming.extend_from_slice(bytes);
        let mut has_request = false;
        cipher.decrypt(records, &mut |_| has_request = true)?;
        if let Some(response) = self.response.take_if(|_| has_request) {
            cipher.encrypt(records, &response)?;
            cipher.close(records)?;
        }
        Ok(())
    }

    fn send(&mut self) -> io::Result<()> {
        let outgoing = &mut self.records.outgoing;
        while !outgoing.is_empty() {
            outgoing.advance(self.socket.send(outgoing)?);
            if outgoing.is_empty() && self.response.is_none() {
                self.socket.shutdown(Shutdown::Write)?;
            }
        }
        Ok(())
    }
}

/// Duplicates each socket of this process that is bound to an address. The address is read from
/// the duplicate, because a shard may reuse a descriptor's number at any time.
fn sockets_at(address: SocketAddr) -> impl Iterator<Item = Socket> {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten();
    entries.filter_map(move |entry| {
        let entry = entry.ok()?;
        // Closing a duplicate of a file could wait for its disk.
        let target = std::fs::read_link(entry.path()).ok()?;
        target.as_os_str().as_bytes().strip_prefix(b"socket:")?;
        let number = entry.file_name().to_str()?.parse().ok()?;
        let socket = Socket::from(sys::duplicate_number(number).ok()?);
        let local = socket.local_addr().ok()?.as_socket()?;
        let is_same_ip = address.ip().is_unspecified()
            || address.ip().to_canonical() == local.ip().to_canonical();
        (is_same_ip && local.port() == address.port()).then_some(socket)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[test]
    fn only_the_connections_of_the_given_listener_are_shut_down() {
        let [(listener, address), (other, other_address)] = [listen(), listen()];
        let mut client = TcpStream::connect(address).unwrap();
        let mut other_client = TcpStream::connect(other_address).unwrap();
        let _accepted = listener.accept().unwrap();
        let (mut other_accepted, _) = other.accept().unwrap();
        ProcessPorts::default().disconnect(address);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        other_accepted.write_all(b"x").unwrap();
        assert_eq!(other_client.read(&mut [0]).unwrap(), 1);
        TcpStream::connect(address).expect("the listener stays open");
    }

    /// Refuses a client, and returns all that it receives after sending `request`.
    fn refused(request: &[u8], cipher: Option<NewCipher<'_>>) -> Vec<u8> {
        let ((listener, address), ports) = (listen(), ProcessPorts::default());
        listener.set_nonblocking(true).unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        ports.refuse(address, b"response", cipher);
        ports.serve(Duration::ZERO);
        client.write_all(request).unwrap();
        let reading = thread::spawn(move || {
            let mut response = Vec::new();
            client.read_to_end(&mut response).map(|_| response)
        });
        assert!(!ports.serve(crate::testing::DEADLINE).is_zero());
        reading.join().unwrap().unwrap()
    }

    #[test]
    fn a_pending_connection_gets_the_response() {
        assert_eq!(refused(b"request", None), b"response");
    }

    #[test]
    #[cfg(feature = "sim")]
    fn an_encrypted_connection_gets_the_response_after_its_handshake() {
        use crate::sim::SimulatedCipher;

        let (mut client, mut records) = (SimulatedCipher::new([1; 32]), Records::default());
        client.decrypt(&mut records, &mut |_| {}).unwrap();
        client.encrypt(&mut records, b"request").unwrap();
        let server: NewCipher<'_> = &|| Ok(Box::new(SimulatedCipher::new([2; 32])));
        records.incoming = refused(&records.outgoing, Some(server))[..].into();
        let mut response = Vec::new();
        (client.decrypt(&mut records, &mut |it| response.extend_from_slice(it))).unwrap();
        assert_eq!(response, b"response");
        assert!(client.is_closed_by_peer());
    }
}
