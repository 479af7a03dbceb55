//! Ports that outlast the nodes on them.

use std::net::{SocketAddr, TcpListener, TcpStream};

/// A port that stays reserved while brokers on it are stopped and started.
pub(crate) struct Port {
    address: SocketAddr,
    /// An open connection on the port. It keeps the kernel from assigning the port to a listener
    /// that binds to port 0.
    _sockets: [TcpStream; 2],
}

impl Port {
    pub(crate) fn reserve() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let connected = TcpStream::connect(address).expect("it listens");
        let (accepted, _) = listener.accept().expect("a connection is pending");
        Self {
            address,
            _sockets: [connected, accepted],
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}
