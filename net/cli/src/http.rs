//! One page of an admin port.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use crate::failure::Failure;

/// How long a node may take for a part of its answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// The largest page that is read: a cluster's partitions and groups make a few dozen MiB.
const SIZE_MAX: u64 = 512 << 20;

/// Reads a page; its status need not be that of success.
pub(crate) fn get(address: &str, path: &str) -> Result<String, Failure> {
    let mut text = String::new();
    let mut read = || -> std::io::Result<()> {
        let mut stream = connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let host = stream.peer_addr()?.ip();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
        )?;
        stream.take(SIZE_MAX).read_to_string(&mut text)?;
        Ok(())
    };
    read().map_err(|error| format!("{address}: {error}"))?;
    match text.split_once("\r\n\r\n") {
        Some((_, body)) => Ok(body.to_owned()),
        None => Err(format!("{address}: no HTTP").into()),
    }
}

/// Connects to the first address of a name that accepts.
fn connect(address: &str) -> std::io::Result<TcpStream> {
    let mut failure = std::io::ErrorKind::AddrNotAvailable.into();
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, PATIENCE) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
