//! The supervisor's thread, which reaches the sockets of a hung shard through `/proc/self/fd`.
//!
//! Sharing a handle for each connection would cost every healthy node a descriptor or a lock.

use std::io::{self, Read as _};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use socket2::Socket;

use super::sys;
use crate::contract::Ports;

/// The most connections that one call refuses, so that a flood cannot hold up the checks.
const REFUSALS_MAX: usize = 256;

/// The time for which refused clients may still send their request. Closing a socket with unread
/// data resets the connection, and the client could lose the response.
const REQUEST_WAIT: Duration = Duration::from_millis(20);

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
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                check(&ProcessPorts);
            }
        })?;
        Ok(Self { _running: running })
    }
}

struct ProcessPorts;

impl Ports for ProcessPorts {
    fn disconnect(&self, listener: SocketAddr) {
        for socket in sockets_at(listener).filter(|it| it.peer_addr().is_ok()) {
            let _closed = socket.shutdown(Shutdown::Both);
        }
    }

    fn refuse(&self, listener: SocketAddr, response: &[u8]) {
        let is_listener = |it: &Socket| it.is_listener().unwrap_or(false);
        let Some(listener) = sockets_at(listener).find(is_listener) else {
            return;
        };
        // The listener does not block.
        let pending = std::iter::from_fn(|| Some(listener.accept().ok()?.0));
        let pending = pending.take(REFUSALS_MAX);
        if response.is_empty() {
            pending.for_each(drop);
            return;
        }
        let respond = |it: &Socket| it.set_nonblocking(true).is_ok() && it.send(response).is_ok();
        let responded: Vec<Socket> = pending.filter(respond).collect();
        if !responded.is_empty() {
            thread::sleep(REQUEST_WAIT);
        }
        for mut socket in responded {
            let _unread = socket.read(&mut [0; 16 * 1024]);
        }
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
        ProcessPorts.disconnect(address);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        other_accepted.write_all(b"x").unwrap();
        assert_eq!(other_client.read(&mut [0]).unwrap(), 1);
        TcpStream::connect(address).expect("the listener stays open");
    }

    #[test]
    fn a_pending_connection_gets_the_response() {
        let (listener, address) = listen();
        listener.set_nonblocking(true).unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        client.write_all(b"request").unwrap();
        ProcessPorts.refuse(address, b"response");
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        assert_eq!(response, "response");
    }
}
