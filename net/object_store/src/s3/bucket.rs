//! Sends PutObject, GetObject, ListObjectsV2 and DeleteObject.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, Read};

use aws_lc_rs::digest;
use bytes::Bytes;
use ureq::{SendBody, http};

use super::connections::{Connections, DOCUMENT_SIZE_MAX};
use super::responses;
use super::signer::Signer;
use crate::error::{Cause, Error};
use crate::request::{Listing, Range, Request, Response};
use crate::settings::S3Settings;

pub(crate) struct Bucket {
    url: String,
    prefix: String,
    connections: Connections,
    signer: Signer,
}

impl Bucket {
    pub(crate) fn new(settings: &S3Settings, connections_max: usize) -> Self {
        let connections = Connections::new(settings, connections_max);
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name
                .into_string()
                .ok()
                .filter(|it| it.starts_with("AWS_"))?;
            Some((name, value.into_string().ok()?))
        });
        Self {
            url: settings.bucket_url.clone(),
            prefix: settings.prefix.clone(),
            signer: Signer::new(settings, variables, connections.clone()),
            connections,
        }
    }

    pub(crate) fn execute(
        &self,
        request: &Request,
        buffer: &mut Vec<u8>,
    ) -> Result<Response, Error> {
        let response = self.send(request, buffer)?;
        let result = responses::interpret(request, &self.prefix, &response);
        if result.as_ref().err().and_then(Error::cause) == Some(Cause::Credentials) {
            self.signer.forget();
        }
        result
    }

    fn send(
        &self,
        request: &Request,
        buffer: &mut Vec<u8>,
    ) -> Result<http::Response<Bytes>, Error> {
        let (url, name) = (&self.url, format!("{}{}", self.prefix, request.name()));
        let object = format!("{url}/{}", encoded(&name, b"/"));
        let (mut payload, mut size_max): (&[Bytes], _) = (&[], DOCUMENT_SIZE_MAX);
        let head = match request {
            Request::Put { parts, .. } => {
                payload = parts;
                // S3 does not accept a chunked body.
                let size: usize = parts.iter().map(Bytes::len).sum();
                http::Request::put(object).header("content-length", size)
            }
            Request::Get { range, .. } => {
                // One more byte shows that a server has ignored the range.
                size_max = size_max.max(range.size().saturating_add(1));
                http::Request::get(object).header("range", range_header(*range))
            }
            Request::List { listing, token, .. } => {
                let mut url = format!("{url}/?list-type=2&prefix={}", encoded(&name, b""));
                if *listing == Listing::Prefixes {
                    url.push_str("&delimiter=%2F");
                }
                if let Some(token) = token {
                    url.extend(["&continuation-token=", &encoded(token, b"")]);
                }
                http::Request::get(url)
            }
            Request::Delete { .. } => http::Request::delete(object),
        };
        let failed = |error: &dyn std::fmt::Display| {
            Error::failed(Cause::Endpoint, format!("{url}: {error}"))
        };
        let head = head
            .header("x-amz-content-sha256", sha256(payload))
            .body(());
        let (mut head, ()) = head.map_err(|error| failed(&error))?.into_parts();
        self.signer.sign(&mut head)?;
        let sent = if let Request::Put { .. } = request {
            let mut reader = Payload(payload.iter().map(|part| &**part).collect());
            let body = SendBody::from_reader(&mut reader);
            self.connections
                .send(http::Request::from_parts(head, body), size_max, buffer)
        } else {
            self.connections
                .send(http::Request::from_parts(head, ()), size_max, buffer)
        };
        sent.map_err(|error| failed(&error))
    }
}

fn range_header(range: Range) -> String {
    match range {
        Range::At { position, size } => {
            format!(
                "bytes={position}-{}",
                position.saturating_add(size.saturating_sub(1))
            )
        }
        Range::Last(size) => format!("bytes=-{size}"),
    }
}

/// Percent-encodes a path or a value as Signature Version 4 requires.
fn encoded(text: &str, kept: &[u8]) -> String {
    text.bytes().fold(String::new(), |mut all, byte| {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || kept.contains(&byte) {
            all.push(byte.into());
        } else {
            write!(all, "%{byte:02X}").ok();
        }
        all
    })
}

/// Returns the hash with which the store can reject a damaged upload.
fn sha256(parts: &[Bytes]) -> String {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(part);
    }
    hash.finish()
        .as_ref()
        .iter()
        .fold(String::new(), |mut all, byte| {
            write!(all, "{byte:02x}").ok();
            all
        })
}

/// Reads the parts of an object in turn.
struct Payload<'a>(VecDeque<&'a [u8]>);

impl Read for Payload<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|part| part.is_empty()).is_some() {}
        self.0.front_mut().map_or(Ok(0), |part| part.read(buffer))
    }
}
