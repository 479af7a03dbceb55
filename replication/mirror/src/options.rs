//! The options of a mirror: its topics, clusters and rate.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Options {
    /// The bootstrap addresses of the source, as `host:port`.
    pub source: Vec<String>,
    pub target: Vec<String>,
    /// Limits a forced promotion to the mirrors of the cluster with this ID.
    pub source_cluster: Option<String>,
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
    /// Whether a promotion accepts groups that are further on the target without members there.
    pub keeps_groups_ahead: bool,
}

impl Options {
    pub fn new(source: Vec<String>, target: Vec<String>) -> Self {
        Self {
            source,
            target,
            source_cluster: None,
            topics: Filter::all(),
            groups: Filter::all(),
            interval: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            backoff: Duration::from_millis(250),
            fetch_size_max: 4 << 20,
            rate_max: None,
            keeps_groups_ahead: false,
        }
    }
}

/// Chooses topics or groups by name. It has patterns with their texts, or none to choose all.
#[derive(Clone)]
pub struct Filter(Vec<(String, Arc<Matches>)>);

type Matches = dyn Fn(&str) -> bool + Send + Sync;

impl Filter {
    pub fn new(matches: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self::any_of([(String::new(), matches)])
    }

    /// Chooses what one of the patterns matches, or everything if there is none.
    pub fn any_of<F>(patterns: impl IntoIterator<Item = (String, F)>) -> Self
    where
        F: Fn(&str) -> bool + Send + Sync + 'static,
    {
        let mut filter = Self::all();
        for (text, matches) in patterns {
            let matches: Arc<Matches> = Arc::new(matches);
            filter.0.push((text, matches));
        }
        filter
    }

    pub fn all() -> Self {
        Self(Vec::new())
    }

    pub(super) fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, name: &str) -> bool {
        self.is_all() || self.0.iter().any(|(_, matches)| matches(name))
    }

    /// Returns the text of a pattern that matches none of the names.
    pub(super) fn unmatched(&self, names: &[&str]) -> Option<&str> {
        let mut patterns = self.0.iter();
        let found = patterns.find(|(_, matches)| !names.iter().any(|&name| matches(name)));
        found.map(|(text, _)| text.as_str())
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
