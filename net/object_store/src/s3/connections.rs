//! The persistent HTTP connections to a store, or to its source of credentials.

use std::io::{self, Read as _};
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;
use ureq::http::{Request, Response};
use ureq::{Agent, AsSendBody, Proxy};

use crate::request::TIMEOUT;
use crate::settings::{S3Settings, TRUSTSTORE};

/// A request fails after this long without progress.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The maximum size of any body that is not part of an object. A listing of 1,000 of the longest
/// keys has about 1.3 MiB.
pub(super) const DOCUMENT_SIZE_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Connections {
    truststore: Option<String>,
    proxy: Option<Proxy>,
    idle_max: usize,
    http: OnceLock<Agent>,
    /// Created by the first request that needs it, because it reads the trust store.
    https: OnceLock<Agent>,
}

impl Connections {
    pub(super) fn new(settings: &S3Settings, proxy: Option<Proxy>, idle_max: usize) -> Self {
        Self {
            truststore: settings.truststore.clone(),
            proxy,
            idle_max,
            http: OnceLock::new(),
            https: OnceLock::new(),
        }
    }

    /// Returns the response, whatever its status. Its body is cut off after `size_max` bytes. That
    /// of a success takes the memory of `buffer`.
    pub(super) fn send(
        &self,
        request: Request<impl AsSendBody>,
        size_max: u64,
        buffer: &mut Vec<u8>,
    ) -> io::Result<Response<Bytes>> {
        let needs_tls = request.uri().scheme_str() == Some("https");
        let response = self.agent(needs_tls)?.run(request);
        let (head, body) = response.map_err(tls::explain_http)?.into_parts();
        let size = body.content_length().unwrap_or(0).min(size_max);
        let mut error = Vec::new();
        let bytes = if head.status.is_success() {
            buffer
        } else {
            &mut error
        };
        bytes.reserve_exact(ByteCount(size).as_usize());
        body.into_reader().take(size_max).read_to_end(bytes)?;
        Ok(Response::from_parts(head, std::mem::take(bytes).into()))
    }

    fn agent(&self, needs_tls: bool) -> io::Result<&Agent> {
        let cell = if needs_tls { &self.https } else { &self.http };
        if let Some(agent) = cell.get() {
            return Ok(agent);
        }
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .timeout_connect(Some(STALL_MAX))
            .timeout_per_read(Some(STALL_MAX))
            .timeout_per_write(Some(STALL_MAX))
            .max_idle_connections(self.idle_max)
            .max_idle_connections_per_host(self.idle_max);
        let key = "ssl.truststore.location";
        let truststore = self.truststore.as_deref();
        let tls = tls::Settings::from_properties(|name| truststore.filter(|_| name == key));
        let proxy = self.proxy.clone();
        let agent = tls.and_then(|tls| tls::http_agent(config, needs_tls.then_some(&tls), proxy));
        let agent =
            agent.map_err(|it| io::Error::other(it.to_string().replace(key, TRUSTSTORE)))?;
        Ok(cell.get_or_init(|| agent))
    }
}

impl reqsign_core::HttpSend for Connections {
    fn http_send(
        &self,
        request: Request<Bytes>,
    ) -> impl Future<Output = reqsign_core::Result<Response<Bytes>>> + Send {
        let (head, body) = request.into_parts();
        let buffer = &mut Vec::new();
        let sent = if head.method == "GET" {
            self.send(Request::from_parts(head, ()), DOCUMENT_SIZE_MAX, buffer)
        } else {
            self.send(Request::from_parts(head, &*body), DOCUMENT_SIZE_MAX, buffer)
        };
        std::future::ready(sent.map_err(|it| reqsign_core::Error::unexpected(it.to_string())))
    }
}
