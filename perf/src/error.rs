//! The tool's error type.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

/// A failure that prevents the tool from producing a result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The scenario file or a history file is invalid.
    #[error("{}: {problem}", file.display())]
    Config { file: PathBuf, problem: String },
    /// A file system operation failed.
    #[error("{}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Spawning or waiting for a program failed.
    #[error("cannot run {program}")]
    Start {
        program: String,
        #[source]
        source: io::Error,
    },
    /// A program exceeded its time limit.
    #[error("{program} did not exit within {seconds} s")]
    Timeout { program: String, seconds: u64 },
    /// A Git command failed.
    #[error("git: {0}")]
    Git(String),
    #[error("{0:?} is not a revision of this repository")]
    Revision(String),
    /// Another process holds the cache lock.
    #[error("another riverrun-perf is using {}", .0.display())]
    Busy(PathBuf),
    /// The head revision failed to build, or a run failed.
    #[error("{what} of {revision} failed:\n{output}")]
    Head {
        what: String,
        revision: String,
        output: String,
    },
    /// The bad revision of a bisection had wrong records.
    #[error("{0}")]
    Wrong(String),
    /// The options conflict with each other or with the scenario file.
    #[error("{0}")]
    Usage(String),
    #[error("invalid JSON")]
    Json(#[from] serde_json::Error),
    /// SIGINT or SIGTERM was received.
    #[error("interrupted")]
    Interrupted { signal: u8 },
}

impl Error {
    /// Returns a closure that adds `path` to an I/O error.
    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { path, source }
    }

    /// Formats the error and its chain of causes as one line, without secrets.
    pub(crate) fn line(&self) -> String {
        let mut line = self.to_string();
        let mut cause = self.source();
        while let Some(error) = cause {
            line.push_str(": ");
            line.push_str(&error.to_string());
            cause = error.source();
        }
        perf::secrets::hide(&line)
    }
}
