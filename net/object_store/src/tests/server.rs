//! An HTTP server on the loopback interface with scripted responses, and clients for it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use tempfile::NamedTempFile;

use super::support::settings;
use crate::client::Client;
use crate::{Error, Request, Response, Settings};

/// The server sends a response with this prefix without reading the body, and then disconnects.
pub(super) const EARLY: &str = "early ";

/// What a server has received.
#[derive(Default)]
pub(super) struct Received {
    /// The head and the body of each request.
    pub(super) requests: Vec<String>,
    pub(super) connections: usize,
}

/// Sends one response after the other while `run` runs, which must close its connections. The text
/// `{address}` in a response stands for the server's. After the last one, the server disconnects.
pub(super) fn serve<T>(responses: &[String], run: impl FnOnce(SocketAddr) -> T) -> (T, Received) {
    /// Stops the server, also if `run` panics.
    struct Stop<'a>(&'a AtomicBool, SocketAddr);

    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
            TcpStream::connect(self.1).unwrap();
        }
    }

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let is_done = AtomicBool::new(false);
    let accept = || {
        let mut received = Received::default();
        for socket in listener.incoming().take_while(|_| !is_done.load(SeqCst)) {
            received.connections += 1;
            respond(socket.unwrap(), responses, &mut received.requests).ok();
        }
        received
    };
    std::thread::scope(|scope| {
        let server = scope.spawn(accept);
        let stop = Stop(&is_done, address);
        let result = run(address);
        drop(stop);
        (result, server.join().unwrap())
    })
}

fn respond(socket: TcpStream, responses: &[String], requests: &mut Vec<String>) -> io::Result<()> {
    let address = socket.local_addr()?.to_string();
    let mut socket = BufReader::new(socket);
    while let Some(response) = responses.get(requests.len()) {
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            if socket.read_line(&mut text)? == 0 {
                return Ok(());
            }
        }
        let early = response.strip_prefix(EARLY);
        let mut body = Vec::new();
        let size = (text.lines()).find_map(|it| it.strip_prefix("content-length: "));
        if let (None, Some(size)) = (early, size) {
            let size = size.parse().unwrap();
            socket.by_ref().take(size).read_to_end(&mut body)?;
        }
        requests.push(text + &String::from_utf8_lossy(&body));
        let response = early.unwrap_or(response).replace("{address}", &address);
        socket.get_mut().write_all(response.as_bytes())?;
        if early.is_some() {
            break;
        }
    }
    Ok(())
}

/// Returns the settings of `s3://bucket/root`, and the file with their static credentials.
pub(super) fn bucket(lines: &[&str]) -> (Settings, NamedTempFile) {
    assert!(lines.iter().any(|it| it.starts_with("endpoint=")));
    let keys = NamedTempFile::new().unwrap();
    std::fs::write(keys.path(), "key:secret\n").unwrap();
    let file = format!("credentials.file={}", keys.path().display());
    let all = [lines, &["url=s3://bucket/root", "region=r", &file]].concat();
    (settings(&all).unwrap(), keys)
}

/// Runs `run` with a client whose endpoint sends these responses.
pub(super) fn with_client<T>(
    responses: &[String],
    run: impl FnOnce(&Client) -> T,
) -> (T, Received) {
    serve(responses, |address| {
        let (settings, _keys) = bucket(&[&format!("endpoint=http://{address}")]);
        run(&Client::new(&settings))
    })
}

/// Returns the result of a request, which must use up the responses.
pub(super) fn result_of(request: &Request, responses: &[String]) -> Result<Response, Error> {
    let (result, received) = with_client(responses, |client| client.execute(request));
    assert_eq!(received.requests.len(), responses.len(), "{responses:?}");
    result
}

pub(super) fn response(status: u16, body: &str) -> String {
    with_header(status, "server: test", body)
}

pub(super) fn with_header(status: u16, header: &str, body: &str) -> String {
    let size = body.len();
    format!("HTTP/1.1 {status} X\r\n{header}\r\ncontent-length: {size}\r\n\r\n{body}")
}

pub(super) fn stored() -> String {
    with_header(200, "etag: \"1\"", "")
}

pub(super) fn error(status: u16, code: &str) -> String {
    let body = format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
    response(status, &body)
}

pub(super) fn listing(inner: &str) -> String {
    let root = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#;
    let body = format!(r#"<?xml version="1.0"?>{root}{inner}</ListBucketResult>"#);
    response(200, &body)
}

/// Returns a page with these keys and sizes. It is the last one unless it has a token.
pub(super) fn page(objects: &[(&str, u64)], token: Option<&str>) -> String {
    let entry = |(key, size): &(&str, u64)| {
        format!("<Contents><Key>root/{key}</Key><Size>{size}</Size></Contents>")
    };
    let entries = objects.iter().map(entry).collect::<Vec<_>>().concat();
    let is_truncated = token.is_some();
    let token = token.unwrap_or_default();
    listing(&format!(
        "<IsTruncated>{is_truncated}</IsTruncated>\
         <NextContinuationToken>{token}</NextContinuationToken>{entries}"
    ))
}
