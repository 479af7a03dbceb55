//! Reads pages and metrics from the admin port.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// The metrics of a group's lag.
pub(crate) const RECORDS_FAMILY: &str = "riverrun_group_lag_records";
pub(crate) const SECONDS_FAMILY: &str = "riverrun_group_lag_seconds";

pub(crate) fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the admin port accepts");
    write!(stream, "GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    let mut text = String::new();
    stream
        .read_to_string(&mut text)
        .expect("a response, then EOF");
    let status = text
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse().ok())
        .expect("a status");
    let body = text
        .split_once("\r\n\r\n")
        .map_or_default(|(_, body)| body.to_owned());
    (status, body)
}

/// Returns the value of the first sample whose line begins with `start`.
pub(crate) fn sample(page: &str, start: &str) -> f64 {
    let line = page.lines().find(|line| line.starts_with(start));
    let line = line.unwrap_or_else(|| panic!("no sample {start} in:\n{page}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}
