//! Sends PutObject, GetObject, ListObjectsV2 and DeleteObject.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, ErrorKind, Read};

use aws_lc_rs::digest;
use bytes::Bytes;
use ureq::SendBody;
use ureq::http::request::Parts;
use ureq::http::{self, HeaderValue, Method};

use super::checksums::{CRC_HEADER, Checksums, header_value};
use super::connections::{Connections, DOCUMENT_SIZE_MAX};
use super::cursor::Cursor;
use super::redirect;
use super::responses::{self, Entry, HttpResponse, Outcome, SentToken, header, invalid};
use super::signer::Signer;
use super::versions::Versions;
use crate::error::{Cause, Error, quoted};
use crate::request::{Listing, Page, Range, Request, Response, random_name};
use crate::settings::{S3Settings, Source};

/// The number of redirects that one request follows.
const REDIRECTS_MAX: usize = 3;

/// The content with which a store's checksums are tried, and its CRC-32C.
const TRIAL_CONTENT: &[u8] = b"123456789";
const TRIAL_CRC: u32 = 0xE306_9283;

pub(crate) struct Bucket {
    name: String,
    url: String,
    prefix: String,
    connections: Connections,
    signer: Signer,
    versions: Versions,
    /// Without TLS, only the signature protects a payload, because anyone can match a CRC.
    has_tls: bool,
    checksums: Checksums,
}

/// An HTTP request, relative to the address of the bucket.
#[derive(Default)]
struct Call<'a> {
    method: Method,
    /// The encoded key after a slash.
    path: String,
    /// Empty, or with its question mark.
    query: String,
    range: Option<Range>,
    payload: &'a [Bytes],
    /// Replaces the signed hash of the payload.
    crc: Option<u32>,
}

impl Bucket {
    pub(crate) fn new(settings: &S3Settings, connections_max: usize) -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name
                .into_string()
                .ok()
                .filter(|it| it.starts_with("AWS_"))?;
            Some((name, value.into_string().ok()?))
        });
        // The other sources are on this machine, where a proxy would not find them.
        let source_proxy = settings.proxy.clone();
        let source_proxy = source_proxy.filter(|_| settings.source == Source::WebIdentity);
        let source = Connections::new(settings, source_proxy, 0);
        Self {
            name: settings.bucket.clone(),
            url: settings.bucket_url.clone(),
            prefix: settings.prefix.clone(),
            connections: Connections::new(settings, settings.proxy.clone(), connections_max),
            signer: Signer::new(settings, variables, source),
            versions: Versions::default(),
            has_tls: settings.bucket_url.starts_with("https://"),
            checksums: Checksums::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn assume_tls(&mut self) {
        self.has_tls = true;
    }

    pub(crate) fn execute(
        &self,
        request: &Request,
        buffer: &mut Vec<u8>,
    ) -> Result<Response, Error> {
        let result = match request {
            Request::List { listing, token, .. } => self.page(request, *listing, token.as_deref()),
            Request::Delete { key } if self.delete_version(key) => Ok(Response::Done),
            Request::Put { crc: Some(crc), .. } if self.has_tls => self.put_over_tls(request, *crc),
            _ => self.access_object(request, None, buffer),
        };
        if result.as_ref().err().and_then(Error::cause) == Some(Cause::Credentials) {
            self.signer.forget();
        }
        result
    }

    /// Returns whether the bucket has versions, and has refused to delete one.
    pub(crate) fn keeps_versions(&self) -> bool {
        self.versions.is_denied()
    }

    /// A refused upload is not repeated with a signature, which would cover any damage in memory.
    fn put_over_tls(&self, request: &Request, crc: u32) -> Result<Response, Error> {
        let crc = self.checksums.is_verified().then_some(crc);
        let result = self.access_object(request, crc, &mut Vec::new());
        if crc.is_some() {
            self.checksums.on_unsigned(result.is_ok());
        } else if result.is_ok() && self.checksums.on_signed() {
            self.checksums.on_trial(self.verifies_crc());
        }
        result
    }

    /// Returns whether the store refuses an object with a wrong CRC, and confirms the right one.
    fn verifies_crc(&self) -> bool {
        let key = format!("doctor/{}/checksum", random_name());
        let request = Request::Put {
            key: key.clone(),
            parts: vec![Bytes::from_static(TRIAL_CONTENT)],
            crc: None,
        };
        let put = |crc: u32| self.access_object(&request, Some(crc), &mut Vec::new());
        // The services have different codes for this refusal.
        let is_verified = put(!TRIAL_CRC).is_err_and(|it| it.cause() == Some(Cause::Rejected))
            && put(TRIAL_CRC).is_ok();
        if let Err(error) = self.execute(&Request::Delete { key }, &mut Vec::new()) {
            tracing::debug!(%error, "the object of a checksum trial is not deleted");
        }
        is_verified
    }

    fn access_object(
        &self,
        request: &Request,
        crc: Option<u32>,
        buffer: &mut Vec<u8>,
    ) -> Result<Response, Error> {
        let key = request.name();
        let mut call = self.object_call(Method::DELETE, key);
        call.crc = crc;
        match request {
            Request::Put { parts, .. } => (call.method, call.payload) = (Method::PUT, parts),
            Request::Get { range, .. } => (call.method, call.range) = (Method::GET, Some(*range)),
            Request::Delete { .. } | Request::List { .. } => {}
        }
        let response = self.send(&call, buffer)?;
        let result = match responses::interpret(request, &response)? {
            Outcome::Certain(result) => result,
            Outcome::Doubtful(result) => {
                if !responses::confirms(self.look_up(key)?.as_ref(), request, &response) {
                    let status = response.status().as_u16();
                    return Err(invalid(format!(
                        "the server responded with status {status}, which its listing contradicts"
                    )));
                }
                result
            }
        };
        if call.method == Method::PUT
            && !request.is_in_tier()
            && let Some(version) = header(&response, "x-amz-version-id")
        {
            self.versions.remember(key, version);
        }
        if crc.is_some_and(|it| header(&response, CRC_HEADER) != Some(header_value(it).as_str())) {
            return Err(invalid(
                "the server has not confirmed the checksum of an upload",
            ));
        }
        Ok(result)
    }

    /// Deletes the remembered version of an object, and returns whether the object is gone.
    fn delete_version(&self, key: &str) -> bool {
        let Some(version) = self.versions.take(key) else {
            return false;
        };
        let call = Call {
            query: format!("?versionId={}", encoded(&version, b"")),
            ..self.object_call(Method::DELETE, key)
        };
        let Ok(response) = self.send(&call, &mut Vec::new()) else {
            return false;
        };
        if !response.status().is_success() {
            if responses::error(&response).cause() == Some(Cause::Permission) {
                self.versions.deny();
            }
            return false;
        }
        // An earlier version would have taken its place.
        matches!(self.look_up(key), Ok(None))
    }

    fn object_call(&self, method: Method, key: &str) -> Call<'static> {
        Call {
            method,
            path: format!("/{}{}", self.prefix, encoded(key, b"/")),
            ..Call::default()
        }
    }

    fn page(
        &self,
        request: &Request,
        listing: Listing,
        token: Option<&str>,
    ) -> Result<Response, Error> {
        let cursor = token.map_or_default(Cursor::parse);
        let result = self.list(request.name(), listing, cursor.token)?;
        let entries = match listing {
            Listing::Keys => result.contents,
            Listing::Prefixes => result.common_prefixes,
        };
        let relative = |mut entry: Entry| entry.name.split_off(self.prefix.len());
        let names: Vec<_> = entries.into_iter().map(relative).collect();
        let next = cursor.advance(request, &names, result.next_continuation_token.as_deref())?;
        Ok(Response::Page(Page { names, next }))
    }

    /// Returns the entry of an object in a listing, or `None` if it does not exist.
    fn look_up(&self, key: &str) -> Result<Option<Entry>, Error> {
        let result = self.list(key, Listing::Keys, "")?;
        let mut entries = result.contents.into_iter();
        match entries.find(|it| it.name.len() == self.prefix.len() + key.len()) {
            None if result.next_continuation_token.is_some() => {
                Err(invalid("the listing of one object is incomplete"))
            }
            found => Ok(found),
        }
    }

    /// Returns a page whose names start with the store's prefix and `prefix`.
    fn list(
        &self,
        prefix: &str,
        listing: Listing,
        token: &str,
    ) -> Result<responses::ListBucketResult, Error> {
        let prefix = format!("{}{prefix}", self.prefix);
        let mut query = format!("?list-type=2&prefix={}", encoded(&prefix, b""));
        if listing == Listing::Prefixes {
            query.push_str("&delimiter=%2F");
        }
        if !token.is_empty() {
            query.extend(["&continuation-token=", &encoded(token, b"")]);
        }
        let call = Call {
            path: "/".to_owned(),
            query,
            ..Call::default()
        };
        responses::listing(&prefix, &self.send(&call, &mut Vec::new())?)
    }

    /// Returns the first response that is not a redirect. Amazon's redirects are temporary, so the
    /// next request starts at the endpoint again.
    fn send(&self, call: &Call<'_>, buffer: &mut Vec<u8>) -> Result<HttpResponse, Error> {
        let mut url = self.url.clone();
        let hash = if call.crc.is_some() {
            "UNSIGNED-PAYLOAD".to_owned()
        } else {
            sha256(call.payload)
        };
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send_to(&url, call, &hash, buffer)?;
            let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 307 | 308);
            // Amazon's redirect to another region has no location, and needs another signature.
            let Some(location) = header(&response, "location").filter(|_| is_redirect) else {
                return Ok(response);
            };
            url = redirect::bucket_url_in(location, &url, &self.name, &call.path)
                .map_err(|why| invalid(format!("a redirect is not followed, because it {why}")))?;
        }
        Err(invalid(format!(
            "the server has redirected a request more than {REDIRECTS_MAX} times"
        )))
    }

    fn send_to(
        &self,
        url: &str,
        call: &Call<'_>,
        hash: &str,
        buffer: &mut Vec<u8>,
    ) -> Result<HttpResponse, Error> {
        let failed = |error: &dyn std::fmt::Display| invalid(quoted(&format!("{url}: {error}")));
        let mut head = http::Request::builder()
            .method(&call.method)
            .uri(format!("{url}{}{}", call.path, call.query))
            .header("x-amz-content-sha256", hash);
        if let Some(crc) = call.crc {
            head = head.header(CRC_HEADER, header_value(crc));
        }
        let mut size_max = DOCUMENT_SIZE_MAX;
        if let Some(range) = call.range {
            // One more byte shows that a server has ignored the range.
            size_max = size_max.max(range.size().saturating_add(1));
            head = head.header("range", range_header(range));
        }
        if call.method == Method::PUT {
            // S3 does not accept a chunked body.
            let size: usize = call.payload.iter().map(Bytes::len).sum();
            head = head.header("content-length", size);
        }
        let (mut head, ()) = head.body(()).map_err(|error| failed(&error))?.into_parts();
        self.signer.sign(&mut head)?;
        let token = head.headers.get("x-amz-security-token");
        let token = token
            .and_then(|it| it.to_str().ok())
            .map(|it| SentToken(it.into()));
        let sent = if call.method == Method::PUT {
            self.upload(head, call.payload)
        } else {
            let request = http::Request::from_parts(head, ());
            self.connections.send(request, size_max, buffer)
        };
        let mut response = sent.map_err(|error| failed(&error))?;
        if let Some(token) = token {
            response.extensions_mut().insert(token);
        }
        Ok(response)
    }

    /// A server that refuses or redirects an upload may close the connection before the end of the
    /// body, and its response is then lost. The request is repeated with `Expect` to get that
    /// response. Sending that header always would cost a round trip, or a second if it is ignored.
    fn upload(&self, mut head: Parts, parts: &[Bytes]) -> io::Result<HttpResponse> {
        let attempt = |head: Parts| {
            let mut payload = Payload(parts.iter().map(|part| &**part).collect());
            let request = http::Request::from_parts(head, SendBody::from_reader(&mut payload));
            let sent = (self.connections).send(request, DOCUMENT_SIZE_MAX, &mut Vec::new());
            (sent, payload.0.iter().any(|part| !part.is_empty()))
        };
        match attempt(head.clone()) {
            // Without the whole body, the first attempt cannot take effect later.
            (Err(error), true)
                if matches!(
                    error.kind(),
                    ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
                ) =>
            {
                let expectation = HeaderValue::from_static("100-continue");
                head.headers.insert("expect", expectation);
                attempt(head).0
            }
            (sent, _) => sent,
        }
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
