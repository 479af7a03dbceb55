//! Reasons for which a connection ends abnormally.

use std::fmt;
use std::io;

use runtime::InvalidLength;
use types::ErrorCode;
use wire::Malformed;
use wire::api::ApiKey;
use wire::header::HeaderError;
use wire::proxy::InvalidHeader;

use crate::unauthenticated::Ended;

/// The reason a service closes a connection instead of responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request body is malformed.
    #[error(transparent)]
    Malformed(Malformed),
    /// A request that has no response (`acks=0`) failed. Closing the connection is the only way to
    /// signal the error.
    #[error("the request failed with {}, and the client expects no response", .0.name())]
    NoResponse(ErrorCode),
    /// The request may have been delayed on a connection that the client has abandoned. A client
    /// that is still waiting repeats it on a new connection.
    #[error("the client has used a newer connection since")]
    Superseded,
    /// The request was still queued behind others when the client's SASL session ended.
    #[error("the client's SASL session expired while the request was queued")]
    SessionExpired,
    /// The request has waited too long for its quota, or its client has given up. It had no effect.
    #[error("the client is over its quota, and it has given up or waited too long")]
    OverQuota,
}

impl Refusal {
    /// Converts an error position relative to the body into one relative to the frame.
    pub(crate) fn offset_by_header(self, header_size: usize) -> Self {
        match self {
            Self::Malformed(malformed) => Self::Malformed(Malformed {
                at_bytes: header_size + malformed.at_bytes,
                ..malformed
            }),
            Self::NoResponse(_) | Self::Superseded | Self::SessionExpired | Self::OverQuota => self,
        }
    }
}

/// The first three fields of a request header, unvalidated. They identify a request in log
/// messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSummary {
    /// The API key, which may be unknown.
    pub key: i16,
    pub version: i16,
    pub correlation_id: i32,
}

impl RequestSummary {
    /// The encoded size of the three fields.
    pub(crate) const SIZE: usize = 8;

    /// Parses the start of a frame, or returns `None` if the frame is too short.
    pub(crate) fn of(frame: &[u8]) -> Option<Self> {
        let (&key, rest) = frame.split_first_chunk()?;
        let (&version, rest) = rest.split_first_chunk()?;
        Some(Self {
            key: i16::from_be_bytes(key),
            version: i16::from_be_bytes(version),
            correlation_id: i32::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

impl fmt::Display for RequestSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match ApiKey::from_wire(self.key) {
            Some(key) => write!(f, "{key}")?,
            None => write!(f, "API {}", self.key)?,
        }
        let (version, correlation_id) = (self.version, self.correlation_id);
        write!(f, " version {version}, correlation id {correlation_id}")
    }
}

/// The reason that authentication ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The client was rejected, which is already in the audit log.
    #[error("the client failed to authenticate")]
    Failed,
    #[error("the client closed the connection before it had authenticated")]
    Closed,
    #[error("the client has not authenticated with SASL; check its security.protocol")]
    Unexpected(RequestSummary),
    #[error("the client sent too many requests before it had authenticated")]
    TooManyFrames,
    #[error("the client's address has had too many failed logins")]
    TooManyAttempts,
    #[error("the client's SASL session has expired, and it did not authenticate again")]
    Expired,
    #[error("the client's password has been changed or removed, or its token's key withdrawn")]
    Withdrawn,
    #[error("the client's certificate has expired, or a certificate has left the trust store")]
    Untrusted,
    #[error("the cluster has ACLs, but this node has no authorizer: set authorizer.class.name")]
    NoAuthorizer,
    #[error("this node lacks a protection of the other nodes: see `riverrun cluster health`")]
    Unprotected,
    #[error("the client did not finish its re-authentication in time")]
    RenewalTimedOut,
    #[error("the client's user has its share of connections.max")]
    TooManyConnections,
}

/// The reason that the PROXY protocol ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    #[error(
        "the client sent a PROXY protocol header that this listener does not expect; turn it off in \
         the load balancer, or set proxy.protocol.sources"
    )]
    Unexpected,
    #[error(
        "the client sent a PROXY protocol header, but its address is not in proxy.protocol.sources"
    )]
    Untrusted,
    #[error(
        "this listener requires the PROXY protocol, and the client's address is not in \
         proxy.protocol.sources; connect through the load balancer, or to another listener"
    )]
    Stranger,
    #[error("{0}; this listener requires version 1 or 2 because of proxy.protocol.sources")]
    Invalid(InvalidHeader),
    #[error("the connection ended within its PROXY protocol header")]
    Truncated,
    #[error("the PROXY protocol header did not arrive in time")]
    TimedOut,
}

/// The reason a connection ended other than by a clean close from the client.
///
/// The caller does not need to act on it. The connection has already been closed, counted and
/// logged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection had no requests and no pending responses for too long.
    #[error("idle for too long")]
    Idle,
    /// A partly received frame stalled, or arrived too slowly while other requests were waiting for
    /// memory.
    #[error("a frame of {length} bytes was not completed in time")]
    SlowWriter {
        /// The frame's declared length.
        length: u64,
    },
    /// The client stopped reading its responses.
    #[error("the client does not read {queued} bytes of responses")]
    SlowReader {
        /// The number of bytes waiting to be sent.
        queued: u64,
    },
    /// The client shut down its side, and the remaining responses were not ready in time.
    #[error("half closed for too long")]
    HalfClosed,
    /// A frame's declared length is negative or exceeds the limit.
    #[error(transparent)]
    FrameLength(InvalidLength),
    /// A request header is malformed, or has an unsupported API key or version.
    #[error("{cause}")]
    Header {
        /// `None` if the frame is too short to identify the request.
        request: Option<RequestSummary>,
        cause: HeaderError,
    },
    /// The service refused a request.
    #[error("{refusal}")]
    Refused {
        request: RequestSummary,
        /// Any byte position in it is relative to the start of the frame, after the length prefix.
        refusal: Refusal,
    },
    /// The TLS handshake failed, or the client's certificate has no principal.
    #[error("the TLS handshake failed: {0}")]
    Tls(String),
    /// Clients that try several bootstrap servers at once abandon the slower ones. Some also reject a
    /// certificate in this way, without an alert.
    #[error(
        "the client left during the TLS handshake, which can mean that it rejects the certificate"
    )]
    TlsAbandoned,
    /// The connection reached a limit before the client had authenticated.
    #[error(transparent)]
    Unauthenticated(Ended),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    #[error("the connection failed")]
    Io(#[from] io::Error),
    /// The server shut down before this connection's responses had been sent.
    #[error("closed by the server shutdown")]
    Shutdown,
}

impl Error {
    /// Converts an error from reading a frame.
    pub(crate) fn of_frame(error: io::Error) -> Self {
        let invalid: Option<&InvalidLength> = error.get_ref().and_then(|it| it.downcast_ref());
        match invalid {
            Some(it) if wire::proxy::begins_header(&it.length.to_be_bytes()) => {
                ProxyError::Unexpected.into()
            }
            Some(&invalid) => Self::FrameLength(invalid),
            None => Self::Io(error),
        }
    }

    /// Returns the metric label for this error.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::SlowWriter { .. } => "slow_writer",
            Self::SlowReader { .. } => "slow_reader",
            Self::HalfClosed => "half_closed",
            Self::FrameLength(_) => "frame_length",
            Self::Header { cause, .. } => match cause {
                HeaderError::Malformed(_) => "header",
                HeaderError::UnknownKey { .. } => "unknown_key",
                HeaderError::UnknownVersion { .. } => "unknown_version",
            },
            Self::Login(LoginError::Expired | LoginError::Withdrawn | LoginError::Untrusted)
            | Self::Refused {
                refusal: Refusal::SessionExpired,
                ..
            } => "session_expired",
            Self::Refused { .. }
            | Self::Login(
                LoginError::TooManyConnections | LoginError::NoAuthorizer | LoginError::Unprotected,
            ) => "refused",
            Self::Tls(_) | Self::TlsAbandoned => "tls",
            Self::Unauthenticated(Ended::TimedOut) => "authentication_timeout",
            Self::Unauthenticated(Ended::Evicted) => "evicted",
            Self::Login(LoginError::TooManyAttempts) => "authentication_throttled",
            Self::Login(_) => "authentication_failed",
            Self::Proxy(ProxyError::Untrusted | ProxyError::Stranger) => "proxy_source",
            Self::Proxy(_) => "proxy_header",
            Self::Io(_) => "io",
            Self::Shutdown => "shutdown",
        }
    }

    /// Returns the request that caused the error, if any.
    pub fn request(&self) -> Option<RequestSummary> {
        match self {
            Self::Header { request, .. } => *request,
            Self::Refused { request, .. } | Self::Login(LoginError::Unexpected(request)) => {
                Some(*request)
            }
            _ => None,
        }
    }

    /// Returns whether the client misbehaved, in which case the error is logged as a warning.
    pub(crate) fn is_client_error(&self) -> bool {
        match self {
            Self::SlowWriter { .. }
            | Self::SlowReader { .. }
            | Self::FrameLength(_)
            | Self::Header { .. }
            | Self::Tls(_)
            | Self::TlsAbandoned
            | Self::Unauthenticated(_)
            | Self::Proxy(_)
            | Self::Refused { .. } => true,
            Self::Login(error) => !matches!(error, LoginError::Failed | LoginError::Closed),
            Self::Idle | Self::HalfClosed | Self::Io(_) | Self::Shutdown => false,
        }
    }
}
