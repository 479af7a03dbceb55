//! What to mirror, from where to where, and how fast.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Options {
    /// The bootstrap addresses of the source, as `host:port`.
    pub source: Vec<String>,
    pub target: Vec<String>,
    /// Internal topics are never copied.
    pub topics: Filter,
    pub groups: Filter,
    /// The pause between checks of topics, configs and groups.
    pub interval: Duration,
    pub request_timeout: Duration,
    /// The pause before a retry.
    pub backoff: Duration,
    /// The most bytes to ask for in one fetch.
    pub fetch_size_max: usize,
    /// The most bytes of records to fetch per second, from all nodes together.
    pub rate_max: Option<u64>,
}

impl Options {
    pub fn new(source: Vec<String>, target: Vec<String>) -> Self {
        Self {
            source,
            target,
            topics: Filter::all(),
            groups: Filter::all(),
            interval: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            backoff: Duration::from_millis(250),
            fetch_size_max: 4 << 20,
            rate_max: None,
        }
    }
}

/// Chooses topics or groups by name.
#[derive(Clone)]
pub struct Filter(Option<Arc<Matches>>);

type Matches = dyn Fn(&str) -> bool + Send + Sync;

impl Filter {
    pub fn new(matches: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(matches)))
    }

    pub fn all() -> Self {
        Self(None)
    }

    pub(super) fn is_all(&self) -> bool {
        self.0.is_none()
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|matches| matches(name))
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

/// How long a promotion waits.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// An obstacle that is seen after this time ends the attempt.
    pub wait: Duration,
    /// The time for which the source must stand still.
    pub quiet_for: Duration,
}
