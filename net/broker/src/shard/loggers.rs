//! The levels of a node's loggers, which all shards share.
//!
//! As in Kafka, a level that is set for a logger is not stored. It thus needs no controller, and
//! ends with the process.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The logger of everything that has no level of its own.
const ROOT: &str = "root";

/// The other loggers, with the modules that they cover.
const MODULES: [(&str, &[&str]); 7] = [
    ("controller", &["broker::controller"]),
    (
        "groups",
        &["broker::groups", "broker::share", "broker::coordinators"],
    ),
    ("network", &["server", "peer", "broker::rpc"]),
    ("replication", &["broker::replication", "broker::repair"]),
    ("storage", &["storage"]),
    (
        "tiering",
        &["broker::tiering", "broker::remote", "object_store"],
    ),
    ("transactions", &["broker::transactions"]),
];

/// The levels to log at, by their names in `logging.level`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevels {
    pub root: &'static str,
    /// The paths of the modules with a level of their own.
    pub modules: Vec<(&'static str, &'static str)>,
}

pub struct Loggers {
    state: Mutex<State>,
    apply: Box<dyn Fn(LogLevels) + Send + Sync>,
}

struct State {
    /// The value of `logging.level`.
    configured: &'static str,
    own_levels: BTreeMap<&'static str, &'static str>,
}

impl State {
    fn level(&self, logger: &str) -> &'static str {
        let own = |name| self.own_levels.get(name).copied();
        own(logger).or_else(|| own(ROOT)).unwrap_or(self.configured)
    }
}

impl Loggers {
    /// `apply` is called after each change.
    pub fn new(
        configured: &'static str,
        apply: impl Fn(LogLevels) + Send + Sync + 'static,
    ) -> Self {
        let own_levels = BTreeMap::new();
        Self {
            state: Mutex::new(State {
                configured,
                own_levels,
            }),
            apply: Box::new(apply),
        }
    }

    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        [ROOT].into_iter().chain(MODULES.map(|it| it.0))
    }

    pub(crate) fn level(&self, logger: &str) -> &'static str {
        self.state().level(logger)
    }

    /// Follows `logging.level`. A new value also replaces the root's own level, which would hide it.
    pub(crate) fn configure(&self, level: &'static str) {
        let mut state = self.state();
        if state.configured != level {
            state.configured = level;
            state.own_levels.remove(ROOT);
            self.publish(&state);
        }
    }

    /// Sets a logger's own level, or removes it.
    pub(crate) fn set(&self, logger: &'static str, level: Option<&'static str>) {
        let mut state = self.state();
        match level {
            Some(level) => state.own_levels.insert(logger, level),
            None => state.own_levels.remove(logger),
        };
        self.publish(&state);
    }

    fn publish(&self, state: &State) {
        let mut modules = Vec::new();
        for (logger, paths) in MODULES {
            if let Some(&level) = state.own_levels.get(logger) {
                modules.extend(paths.iter().map(|&path| (path, level)));
            }
        }
        let root = state.level(ROOT);
        (self.apply)(LogLevels { root, modules });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
