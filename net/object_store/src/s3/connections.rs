//! The persistent HTTP connections to a store and to its source of credentials.

use std::io::{self, Read as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;
use ureq::http::{Request, Response};
use ureq::{Agent, AsSendBody};

use crate::request::TIMEOUT;
use crate::settings::{S3Settings, Source, TRUSTSTORE};

/// A request fails after this long without progress.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The maximum size of any body that is not part of an object. A listing of 1,000 of the longest
/// keys has about 1.3 MiB.
pub(super) const DOCUMENT_SIZE_MAX: u64 = 4 << 20;

/// Clones share the connections.
#[derive(Clone, Debug)]
pub(super) struct Connections {
    settings: S3Settings,
    idle_max: usize,
    /// Created by the first request, because it reads the trust store.
    agent: Arc<OnceLock<Agent>>,
}

impl Connections {
    pub(super) fn new(settings: &S3Settings, idle_max: usize) -> Self {
        Self {
            settings: settings.clone(),
            idle_max,
            agent: Arc::default(),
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
        let response = self.agent()?.run(request);
        let (head, body) = response
            .map_err(|it| tls::explain(it.into_io()))?
            .into_parts();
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

    fn agent(&self) -> io::Result<&Agent> {
        if let Some(agent) = self.agent.get() {
            return Ok(agent);
        }
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .timeout_connect(Some(STALL_MAX))
            .timeout_per_read(Some(STALL_MAX))
            .timeout_per_write(Some(STALL_MAX))
            .max_idle_connections(self.idle_max)
            .max_idle_connections_per_host(self.idle_max);
        let S3Settings {
            bucket_url,
            source,
            truststore,
            ..
        } = &self.settings;
        let needs_tls = bucket_url.starts_with("https:")
            || matches!(source, Source::WebIdentity | Source::Container);
        let key = "ssl.truststore.location";
        let tls =
            tls::Settings::from_properties(|name| truststore.as_deref().filter(|_| name == key));
        let agent = tls.and_then(|tls| tls::http_agent(config, needs_tls.then_some(&tls)));
        let agent =
            agent.map_err(|it| io::Error::other(it.to_string().replace(key, TRUSTSTORE)))?;
        Ok(self.agent.get_or_init(|| agent))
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
