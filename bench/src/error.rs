//! The error type of all subcommands.

use std::error::Error as _;
use std::io;
use std::path::Path;

use record::BuildError;
use types::ErrorCode;
use wire::api::ApiKey;
use wire::{Malformed, Unencodable};

/// An error that ends a run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot connect to {address}")]
    Connect {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("the connection failed")]
    Connection(#[source] io::Error),
    #[error("the broker closed the connection")]
    Disconnected,
    #[error("cannot decode the broker's response")]
    Malformed(#[from] Malformed),
    #[error("the broker sent a frame of {size} bytes, but the limit is {size_max}")]
    FrameTooLarge {
        /// The frame's length prefix.
        size: i64,
        size_max: usize,
    },
    #[error("cannot parse a batch")]
    Batch(#[from] record::Malformed),
    /// Records were lost, repeated, reordered or changed, or could not be read back.
    #[error("{0}")]
    Verification(String),
    #[error("cannot build a batch")]
    Build(#[from] BuildError),
    /// The broker's version of the API cannot express the request.
    #[error("cannot encode a request for this broker")]
    Unencodable(#[from] Unencodable),
    /// The broker responded with an error code.
    #[error("{key} failed: {}", code_name(*.code))]
    Rejected { key: ApiKey, code: i16 },
    /// A topic did not become available in time.
    #[error("topic {topic} is not available: {}", code_name(*.code))]
    NotReady {
        topic: String,
        /// The last error code received.
        code: i16,
    },
    /// The topic's partitions have different leaders, but the subcommand uses only one broker.
    #[error(
        "partition {partition} is led by node {leader}, but all partitions must have the same leader"
    )]
    MultipleLeaders { partition: i32, leader: i32 },
    /// Fetches succeed but return no records.
    #[error("no record for {seconds} s at offset {offset} of partition {partition}")]
    Stalled {
        partition: i32,
        /// The offset being fetched.
        offset: i64,
        seconds: u64,
    },
    /// Groups did not become stable, or empty, in time.
    #[error("{groups} groups are still rebalancing after {seconds} s")]
    RebalanceTimeout { groups: usize, seconds: u64 },
    /// The broker accepts requests but does not respond.
    #[error("no response to {requests} requests for {seconds} s")]
    ResponseTimeout { requests: usize, seconds: u64 },
    /// An option conflicts with another option or with the topic.
    #[error("{0}")]
    Usage(&'static str),
    /// A file in /proc cannot be read or parsed.
    #[error(
        "cannot read {path}: is the process running, and do you have permission to inspect it?"
    )]
    Process {
        path: String,
        /// `None` if the file was read but has an unexpected format.
        #[source]
        source: Option<io::Error>,
    },
    /// An operation on a file or an external program failed.
    #[error("{action}")]
    System {
        action: String,
        #[source]
        source: io::Error,
    },
    /// A result lacks the field that is being compared.
    #[error("{file} line {line}: no number at {field}")]
    MissingField {
        file: String,
        /// The line number, starting at 1.
        line: usize,
        /// A JSON pointer.
        field: String,
    },
    #[error("{file} line {line}: not a JSON result of riverrun-bench")]
    InvalidResult {
        file: String,
        /// The line number, starting at 1.
        line: usize,
    },
    /// Two result files are empty or have different numbers of runs.
    #[error("cannot pair {a} results with {b} results")]
    Unpaired { a: usize, b: usize },
    #[error("a ratio needs positive values")]
    NoRatio,
    /// A result cannot be parsed or serialized.
    #[error("not a valid JSON result")]
    Json(#[from] serde_json::Error),
    /// A workload file is invalid.
    #[error("{file} line {line}: {message}")]
    Workload {
        file: String,
        /// The line number, starting at 1.
        line: usize,
        message: String,
    },
    #[error("cannot reach the leader of partition {partition} of topic {topic}")]
    NoLeader { partition: i32, topic: String },
    #[error("no record was acknowledged for {seconds} s")]
    NoProgress { seconds: u64 },
    #[error("the consumer timed out with {records} acknowledged records unread")]
    Unread { records: u64 },
    #[error("no request completed during the measurement")]
    NothingMeasured,
    #[error("the broker accepted no offset commit of the consumer groups")]
    NothingCommitted,
    /// A result of `floor` no longer describes this machine.
    #[error("{file} is from another machine or an earlier boot, or is more than a day old")]
    StaleFloor { file: String },
    /// The result was written, and one of its findings fails the command.
    #[error("{text}")]
    Verdict { text: String, code: u8 },
    /// An option or property of Kafka's tools that is not implemented.
    #[error("not supported: {0}")]
    Unsupported(String),
    /// A file or setting is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("invalid client properties")]
    Properties(#[from] client::properties::ConfigError),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("cannot authenticate with {address}: {reason}")]
    Authentication { address: String, reason: String },
    /// The broker responded with an error code and explained it.
    #[error("cannot create the topic {topic}: {}: {message}", code_name(*.code))]
    NotCreated {
        topic: String,
        code: i16,
        message: String,
    },
    #[error("interrupted")]
    Interrupted,
    #[error("a generator thread panicked")]
    ThreadPanicked,
}

impl Error {
    /// Converts a nonzero Kafka error code into an error.
    pub(crate) fn check(key: ApiKey, code: i16) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            code => Err(Self::Rejected { key, code }),
        }
    }

    /// Returns a closure that describes an I/O error as the failure to `verb` the file at `path`.
    pub(crate) fn file<'a>(
        verb: &'a str,
        path: &'a Path,
    ) -> impl Fn(io::Error) -> Self + Copy + 'a {
        move |source| Self::System {
            action: format!("cannot {verb} {}", path.display()),
            source,
        }
    }

    /// Returns the process exit code.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Verdict { code, .. } => *code,
            Self::Interrupted => 130,
            _ => 1,
        }
    }

    /// Formats the error and its causes on one line, without secrets. Results quote this line too.
    pub(crate) fn line(&self) -> String {
        let mut line = self.to_string();
        let mut cause = self.source();
        while let Some(error) = cause {
            line.push_str(": ");
            line.push_str(&error.to_string());
            cause = error.source();
        }
        perf::terminal::one_line(&perf::secrets::hide(&line))
    }
}

pub(crate) fn code_name(code: i16) -> String {
    match ErrorCode::from_wire(code) {
        Some(known) => format!("{known} ({code})"),
        None => format!("error {code}"),
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Disconnected,
            _ => Self::Connection(error),
        }
    }
}
