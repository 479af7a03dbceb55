//! The client's error types.

use std::fmt;
use std::io;
use std::time::Duration;

use types::{ErrorCode, NodeId};
use wire::api::ApiKey;
use wire::{Malformed, Unencodable};

/// An error code returned by a broker, with its optional message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerError {
    pub code: i16,
    pub message: Option<String>,
}

impl BrokerError {
    /// Wraps an error code and message from the wire. Returns `None` for code 0, which means
    /// success.
    pub fn of(code: i16, message: Option<String>) -> Option<Self> {
        (code != ErrorCode::None.code()).then_some(Self { code, message })
    }

    /// Converts an error code and message from the wire into a `Result`.
    pub fn check(code: i16, message: Option<String>) -> Result<(), Self> {
        Self::of(code, message).map_or(Ok(()), Err)
    }

    /// Returns the code as an [`ErrorCode`], or `None` if this client does not recognize it.
    pub fn known(&self) -> Option<ErrorCode> {
        ErrorCode::from_wire(self.code)
    }

    /// Returns whether the same request may succeed if it is retried.
    pub fn is_retriable(&self) -> bool {
        self.known().is_some_and(ErrorCode::is_retriable)
    }
}

impl From<ErrorCode> for BrokerError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code: code.code(),
            message: None,
        }
    }
}

impl fmt::Display for BrokerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.known() {
            Some(code) => code.fmt(f)?,
            None => write!(f, "error code {}", self.code)?,
        }
        match &self.message {
            Some(message) if !message.is_empty() => write!(f, ": {message}"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for BrokerError {}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{address:?} is not host:port")]
    InvalidAddress { address: String },
    #[error("cannot connect to {address}")]
    Unreachable {
        address: String,
        #[source]
        source: io::Error,
    },
    /// One side rejected the other during the TLS handshake.
    #[error("the TLS handshake with {address} failed")]
    Tls {
        address: String,
        #[source]
        source: io::Error,
    },
    /// One side rejected the other during SASL authentication.
    #[error("authentication with {mechanism} failed: {reason}")]
    Authentication {
        mechanism: sasl::Mechanism,
        reason: String,
    },
    #[error("cannot get an OAuth token")]
    Token(#[source] io::Error),
    /// A connection failed. Requests in flight may or may not have been executed.
    #[error("the connection to {address} failed")]
    Broken {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("{what} took longer than {limit:?}")]
    TimedOut {
        /// The operation that timed out.
        what: &'static str,
        limit: Duration,
    },
    #[error("malformed response")]
    Malformed(#[from] Malformed),
    /// The request cannot be expressed in any version that the broker supports.
    #[error("the broker is too old for this request")]
    Unencodable(#[from] Unencodable),
    /// The broker and this client have no version of the API in common.
    #[error("the broker does not support {key}")]
    UnsupportedApi { key: ApiKey },
    /// A response does not match the oldest request in flight.
    #[error("a response has correlation ID {got} instead of {want:?}")]
    UnexpectedResponse {
        got: i32,
        /// The correlation ID of the oldest request in flight, if there is one.
        want: Option<i32>,
    },
    /// A response was decoded with the message type of another API.
    #[error("a response to {got} cannot be read as one to {want}")]
    WrongApi { got: ApiKey, want: ApiKey },
    /// The broker returned an error code.
    #[error("{subject}")]
    Refused {
        /// The topic, partition or API that the error applies to.
        subject: String,
        #[source]
        refusal: BrokerError,
    },
    /// A request was repeated after a lost connection, and its first attempt may explain the error.
    #[error("{subject}: the request may have succeeded before its connection was lost")]
    Unconfirmed {
        subject: String,
        #[source]
        refusal: BrokerError,
    },
    #[error("{topic} has no partition {partition}")]
    NoPartition { topic: String, partition: i32 },
    /// The connection to a node closed just before it was used.
    #[error("the connection is closed")]
    NotConnected,
    /// The node is not in the cluster metadata.
    #[error("the address of node {node} is not known")]
    UnknownNode { node: NodeId },
    #[error("{topic} partition {partition}: records from offset {offset} cannot be read")]
    Records {
        topic: String,
        partition: i32,
        /// The offset at which decoding stopped.
        offset: i64,
        #[source]
        fault: RecordsFault,
    },
    #[error("the record cannot be written")]
    Build(#[from] record::BuildError),
}

impl Error {
    /// Returns whether the node was unreachable. The request was then never sent, so it is safe to
    /// retry on another node.
    pub fn is_node_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::UnknownNode { .. } | Self::NotConnected
        )
    }

    /// Returns whether an open connection was closed or reset. That excludes a peer that is too slow
    /// or speaks another protocol, which a new connection would not change.
    pub fn is_connection_lost(&self) -> bool {
        use io::ErrorKind::{InvalidData, TimedOut, WouldBlock};
        match self {
            Self::Broken { source, .. } => {
                !matches!(source.kind(), InvalidData | TimedOut | WouldBlock)
            }
            other => matches!(other, Self::NotConnected),
        }
    }

    /// Creates an [`Error::Refused`] for the given topic, partition or API.
    pub fn refused(subject: impl Into<String>, refusal: BrokerError) -> Self {
        Self::Refused {
            subject: subject.into(),
            refusal,
        }
    }
}

/// The reason that fetched records cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum RecordsFault {
    #[error(transparent)]
    Batch(#[from] record::Malformed),
    #[error(transparent)]
    Checksum(#[from] record::ChecksumMismatch),
    #[error(transparent)]
    Decompress(#[from] record::DecompressError),
    #[error(transparent)]
    Record(#[from] record::RecordFault),
    /// The response has no records at or after the fetch offset.
    #[error("the response ends at offset {end}, before the requested offset")]
    NoProgress {
        /// The offset after the last record in the response.
        end: i64,
    },
}
