//! Sends one HTTP request with `ureq`, over a socket that is already connected.
//!
//! The caller connects, because it has the TLS settings and must see the peer before it sends a
//! password. `ureq` can open no connection of its own, so no proxy or redirect can get the request.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Mutex;

use client::blocking::Socket;
use types::Secret;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, Error};

/// The maximum response size. The metrics of a large cluster take a few dozen MiB.
const SIZE_MAX: u64 = 512 << 20;

/// Returns the status and the body of the response. The socket's timeouts apply.
pub(crate) fn get(
    socket: Socket,
    path: &str,
    authorization: Option<&Secret>,
) -> Result<(u16, String), Error> {
    // A URL cannot hold the scope of an IPv6 address.
    let peer = socket.tcp().peer_addr()?;
    let peer = SocketAddr::new(peer.ip(), peer.port());
    let config = Agent::config_builder()
        .max_redirects(0)
        .max_idle_connections(0)
        .http_status_as_error(false)
        .proxy(None);
    let connector = Connected(Mutex::new(Some(socket)));
    let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
    let mut request = agent.get(format!("http://{peer}{path}"));
    if let Some(authorization) = authorization {
        request = request.header("authorization", authorization.expose());
    }
    let mut response = request.header("connection", "close").call()?;
    let body = response.body_mut().with_config().limit(SIZE_MAX);
    let body = body.read_to_string()?;
    Ok((response.status().as_u16(), body))
}

/// Hands its socket to `ureq`, once.
#[derive(Debug)]
struct Connected(Mutex<Option<Socket>>);

impl Connector for Connected {
    type Out = Stream;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Stream>, Error> {
        let socket = self.0.lock().ok().and_then(|mut it| it.take());
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(socket.map(|socket| Stream { socket, buffers }))
    }
}

#[derive(Debug)]
struct Stream {
    socket: Socket,
    buffers: LazyBuffers,
}

impl Transport for Stream {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        Ok(self.socket.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let amount = loop {
            match self.socket.read(self.buffers.input_append_buf()) {
                // Stopping and continuing the process interrupts a read that has a timeout.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        false
    }
}
