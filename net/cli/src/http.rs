//! A minimal HTTP client for the admin port.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use broker::causes::with_causes;
use client::blocking::{Cluster, Socket};
use client::security::Security;
use sasl::Credentials;
use types::Secret;

use crate::failure::Failure;

/// The default timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum response size. The metrics of a large cluster take a few dozen MiB.
const SIZE_MAX: u64 = 512 << 20;

/// The number of characters of an error response that a message quotes.
const REASON_LENGTH_MAX: usize = 200;

/// The TLS settings and the credentials for admin ports.
#[derive(Clone, Debug)]
pub(crate) struct AdminClient {
    security: Security,
    /// The timeout for connecting and for each read.
    timeout: Duration,
}

impl AdminClient {
    /// Creates a client that logs in as the cluster's client does.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            security: cluster.options().security.clone(),
            timeout: TIMEOUT,
        }
    }

    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the response body. Fails unless the status is 200.
    pub(crate) fn get(&self, address: &str, path: &str) -> Result<String, Failure> {
        match self.get_with_status(address, path)? {
            (200, body) => Ok(body),
            (status, body) => {
                let reason = body.lines().next().unwrap_or_default();
                let reason: String = reason.chars().take(REASON_LENGTH_MAX).collect();
                Err(format!("{address}: HTTP status {status}: {reason}").into())
            }
        }
    }

    /// Returns the status and the body of the response.
    pub(crate) fn get_with_status(
        &self,
        address: &str,
        path: &str,
    ) -> Result<(u16, String), Failure> {
        let first = self.request(address, path, &self.security);
        let Err(error) = first else {
            return first;
        };
        if !matches!(error.downcast_ref(), Some(client::Error::Tls { .. })) {
            return Err(error);
        }
        // An admin port may be without TLS even if the Kafka listener has it.
        let second = self.request(address, path, &Security::default());
        second.map_err(|_| with_causes(&*error).into())
    }

    fn request(
        &self,
        address: &str,
        path: &str,
        transport: &Security,
    ) -> Result<(u16, String), Failure> {
        let socket = Socket::connect(address, transport, self.timeout);
        let mut socket = socket.map_err(|error| match error {
            client::Error::Unreachable { source, .. } => format!("{address}: {source}").into(),
            other => Failure::from(other),
        })?;
        let host = socket.tcp().peer_addr()?.ip();
        let mut head = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n");
        // Credentials never cross a network in the clear.
        if (transport.has_tls() || host.to_canonical().is_loopback())
            && let Some(credentials) = self.security.credentials()?
        {
            head = head + "authorization: " + authorization(credentials).expose() + "\r\n";
        }
        let mut text = String::new();
        let exchanged = (socket.tcp().set_read_timeout(Some(self.timeout)))
            .and_then(|()| socket.write_all((head + "\r\n").as_bytes()))
            .and_then(|()| socket.take(SIZE_MAX).read_to_string(&mut text));
        exchanged.map_err(|error| format!("{address}: {error}"))?;
        let status = text
            .strip_prefix("HTTP/")
            .and_then(|it| it.split_whitespace().nth(1)?.parse().ok());
        match status.zip(text.split_once("\r\n\r\n")) {
            Some((status, (_, body))) => Ok((status, body.to_owned())),
            None => Err(format!("{address}: not an HTTP response; does it use TLS?").into()),
        }
    }
}

fn authorization(credentials: Credentials) -> Secret {
    match credentials {
        Credentials::Plain { user, password } | Credentials::Scram { user, password, .. } => {
            sasl::oauth::basic_authorization(&user, password.expose())
        }
        Credentials::Bearer { token, .. } => Secret::new(format!("Bearer {}", token.expose())),
    }
}
