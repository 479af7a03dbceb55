//! A minimal HTTP client for the admin port.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use crate::failure::Failure;

/// The timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum response size. The metrics of a large cluster take a few dozen MiB.
const SIZE_MAX: u64 = 512 << 20;

/// Returns the response body, regardless of the HTTP status.
pub(crate) fn get(address: &str, path: &str) -> Result<String, Failure> {
    let mut text = String::new();
    let mut read = || -> std::io::Result<()> {
        let mut stream = connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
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
        None => Err(format!("{address}: not an HTTP response").into()),
    }
}

/// Tries each address that the name resolves to.
fn connect(address: &str) -> std::io::Result<TcpStream> {
    let mut failure = std::io::ErrorKind::AddrNotAvailable.into();
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
