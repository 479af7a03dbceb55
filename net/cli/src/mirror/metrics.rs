//! Serves a copier's metrics in the Prometheus text format.

use std::fmt::{self, Write as _};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use mirror::Progress;

use crate::failure::Failure;

/// The time for each read and write. Clients are served one at a time.
const IO_TIMEOUT: Duration = Duration::from_secs(2);

/// The most reads, and the most bytes in each, that a request may take.
const READS_MAX: usize = 4;
const READ_SIZE_MAX: usize = 4096;

#[derive(Debug)]
pub(super) struct Metrics(Arc<Mutex<Arc<Progress>>>);

impl Metrics {
    pub(super) fn serve(address: &str) -> Result<Self, Failure> {
        let listener = listen(address);
        let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
        let latest = Arc::new(Mutex::new(Arc::default()));
        let metrics = Self(Arc::clone(&latest));
        thread::Builder::new()
            .name("metrics".to_owned())
            .spawn(move || {
                for stream in listener.incoming().flatten() {
                    let progress =
                        Arc::clone(&latest.lock().unwrap_or_else(PoisonError::into_inner));
                    let _only_that_client_is_affected = respond(stream, &progress);
                }
            })?;
        Ok(metrics)
    }

    pub(super) fn publish(&self, progress: Progress) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(progress);
    }
}

fn listen(address: &str) -> io::Result<TcpListener> {
    match address.to_socket_addrs()?.next() {
        Some(first) if first.ip().is_unspecified() => runtime::bind_blocking(first),
        _ => TcpListener::bind(address),
    }
}

fn respond(mut stream: TcpStream, progress: &Progress) -> io::Result<()> {
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let (mut request, mut piece) = (Vec::new(), [0; READ_SIZE_MAX]);
    for _ in 0..READS_MAX {
        let size = stream.read(&mut piece)?;
        request.extend_from_slice(&piece[..size]);
        if size == 0 || request.ends_with(b"\r\n\r\n") {
            break;
        }
    }
    let (status, body) = match request.strip_prefix(b"GET /metrics") {
        Some([b' ' | b'?', ..]) => ("200 OK", render(progress).map_err(io::Error::other)?),
        _ => ("404 Not Found", "see /metrics\n".to_owned()),
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes())
}

fn render(progress: &Progress) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for (name, help, value) in [
        (
            "copied_bytes_total",
            "Bytes of batches that were appended.",
            progress.copied_bytes,
        ),
        (
            "copied_offsets_total",
            "Offsets that were appended.",
            progress.copied_offsets,
        ),
        (
            "committed_offsets_total",
            "Group offsets that were committed.",
            progress.committed_offsets,
        ),
        (
            "failed_requests_total",
            "Requests that got no response.",
            progress.failed_requests,
        ),
        (
            "buffered_bytes",
            "Bytes that wait for the target.",
            progress.buffered_bytes as u64,
        ),
    ] {
        let name = declare(&mut text, name, help)?;
        writeln!(text, "{name} {value}")?;
    }
    let help = "The age of the group offsets that were last copied in full.";
    let name = declare(&mut text, "group_sync_age_seconds", help)?;
    if let Some(age) = progress.group_sync_age {
        writeln!(text, "{name} {}", age.as_secs())?;
    }
    // Kafka allows no character in a topic name that a label would have to escape.
    let name = declare(&mut text, "lag_offsets", "Offsets that are not copied yet.")?;
    for it in &progress.topics {
        if let Some(lag) = it.lag {
            writeln!(text, "{name}{{topic=\"{}\"}} {lag}", it.topic)?;
        }
    }
    let name = declare(&mut text, "topic_state", "1 for the topic's state.")?;
    for it in &progress.topics {
        let (topic, state) = (&it.topic, it.state.name());
        writeln!(text, "{name}{{topic=\"{topic}\",state=\"{state}\"}} 1")?;
    }
    Ok(text)
}

/// Starts a family, and returns its full name.
fn declare(text: &mut String, name: &str, help: &str) -> Result<String, fmt::Error> {
    let name = format!("riverrun_mirror_{name}");
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
    Ok(name)
}
