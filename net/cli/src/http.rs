//! A minimal HTTP client for the admin port.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use crate::failure::Failure;

/// The timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum response size. The metrics of a large cluster take a few dozen MiB.
const SIZE_MAX: u64 = 512 << 20;

/// The number of characters of an error response that a message quotes.
const REASON_LENGTH_MAX: usize = 200;

/// Returns the response body. Fails unless the status is 200.
pub(crate) fn get(address: &str, path: &str) -> Result<String, Failure> {
    get_within(address, path, TIMEOUT)
}

/// Like [`get`], with another timeout for connecting and for each read.
pub(crate) fn get_within(address: &str, path: &str, timeout: Duration) -> Result<String, Failure> {
    match request(address, path, timeout)? {
        (200, body) => Ok(body),
        (status, body) => {
            let reason = body.lines().next().unwrap_or_default();
            let reason: String = reason.chars().take(REASON_LENGTH_MAX).collect();
            Err(format!("{address}: HTTP status {status}: {reason}").into())
        }
    }
}

/// Returns the status and the body of the response.
pub(crate) fn get_with_status(address: &str, path: &str) -> Result<(u16, String), Failure> {
    request(address, path, TIMEOUT)
}

fn request(address: &str, path: &str, timeout: Duration) -> Result<(u16, String), Failure> {
    let mut text = String::new();
    let mut read = || -> std::io::Result<()> {
        let mut stream = connect(address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        let host = stream.peer_addr()?.ip();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
        )?;
        stream.take(SIZE_MAX).read_to_string(&mut text)?;
        Ok(())
    };
    read().map_err(|error| format!("{address}: {error}"))?;
    let status = text
        .strip_prefix("HTTP/")
        .and_then(|it| it.split_whitespace().nth(1)?.parse().ok());
    match status.zip(text.split_once("\r\n\r\n")) {
        Some((status, (_, body))) => Ok((status, body.to_owned())),
        None => Err(format!("{address}: not an HTTP response").into()),
    }
}

/// Tries each address that the name resolves to.
fn connect(address: &str, timeout: Duration) -> std::io::Result<TcpStream> {
    let mut failure = std::io::ErrorKind::AddrNotAvailable.into();
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
