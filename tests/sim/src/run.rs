//! Executes one run of any kind, catches its panics, and checks that it is reproducible.

use std::cell::RefCell;
use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::str::FromStr;

use crate::checkers::Violation;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::scenarios::{
    cluster, lasting, links, mirror, node, operations, queues, repairs, restores, rollbacks,
    tiered, transactions,
};
use crate::store;

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The system that a run simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A single node with clients.
    Node,
    /// The stores of a node, without a broker.
    Storage,
    /// Several nodes with clients. One seed in eight is a lasting run, and one a restore run.
    Cluster,
    /// A cluster with several topics and with operators.
    Operations,
    /// One or three nodes with transactional clients.
    Transactions,
    /// A transactions run with share groups and partial faults.
    Queues,
    /// Two clusters, one of which mirrors the other.
    Mirror,
    /// One or three nodes with tiered topics and an object store. Every third seed is a queues run.
    Tiered,
    /// A mirror run with a random subset of all features and faults.
    Combined,
    /// One partition whose damage may leave no intact copy, and an operator who recovers it.
    Repairs,
    /// A standalone node or a whole cluster that is restored while its clients keep running.
    Rollbacks,
    /// A cluster with a slow node, a broken link, a throttle or distant voters.
    Links,
}

impl Kind {
    pub(crate) const ALL: [Self; 12] = [
        Self::Node,
        Self::Storage,
        Self::Cluster,
        Self::Operations,
        Self::Transactions,
        Self::Queues,
        Self::Mirror,
        Self::Tiered,
        Self::Combined,
        Self::Repairs,
        Self::Rollbacks,
        Self::Links,
    ];

    /// The default kinds. Clusters are left out because their runs take much longer.
    pub(crate) const DEFAULT: [Self; 2] = [Self::Node, Self::Storage];
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Storage => "storage",
            Self::Cluster => "cluster",
            Self::Operations => "operations",
            Self::Transactions => "transactions",
            Self::Queues => "queues",
            Self::Mirror => "mirror",
            Self::Tiered => "tiered",
            Self::Combined => "combined",
            Self::Repairs => "repairs",
            Self::Rollbacks => "rollbacks",
            Self::Links => "links",
        })
    }
}

impl FromStr for Kind {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.to_string() == text)
            .ok_or(())
    }
}

/// Identifies a reproducible run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SimRun {
    pub(crate) kind: Kind,
    pub(crate) seed: u64,
}

impl fmt::Display for SimRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.seed)
    }
}

impl FromStr for SimRun {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (kind, seed) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            kind: kind.parse()?,
            seed: seed.trim().parse().map_err(drop)?,
        })
    }
}

impl SimRun {
    /// Executes the run. A panic in the broker, such as a failed assertion, counts as a violation.
    pub(crate) fn execute(self, verbosity: Verbosity) -> Outcome {
        let result = panic::catch_unwind(AssertUnwindSafe(|| match self.kind {
            Kind::Node => node::run(self.seed, verbosity),
            Kind::Storage => store::run(self.seed, verbosity),
            Kind::Cluster if self.seed % 8 == 1 => restores::run(self.seed, verbosity),
            Kind::Cluster if self.seed % 8 == 2 => lasting::run(self.seed, verbosity),
            Kind::Cluster => cluster::run(self.seed, verbosity),
            Kind::Operations => operations::run(self.seed, verbosity),
            Kind::Transactions => transactions::run(self.seed, verbosity),
            Kind::Queues => queues::run(self.seed, verbosity),
            Kind::Mirror => mirror::run(self.seed, verbosity),
            Kind::Tiered if self.seed % 3 == 2 => queues::run_with_tiers(self.seed, verbosity),
            Kind::Tiered => tiered::run(self.seed, verbosity),
            Kind::Repairs => repairs::run(self.seed, verbosity),
            Kind::Rollbacks => rollbacks::run(self.seed, verbosity),
            Kind::Links => links::run(self.seed, verbosity),
            Kind::Combined => mirror::combined::run(self.seed, verbosity),
        }));
        result.unwrap_or_else(|_| Outcome {
            violations: vec![Violation {
                checker: "panic",
                what: PANIC.take().unwrap_or_default(),
            }],
            hash: 0,
            tally: Tally::default(),
        })
    }

    /// Executes the run twice and checks that both outcomes are identical.
    pub(crate) fn execute_twice(self, verbosity: Verbosity) -> Outcome {
        self.repeat(self.execute(verbosity))
    }

    /// Executes the run, and repeats it only if it failed or if it is among the one in eight seeds
    /// that are checked for determinism.
    pub(crate) fn execute_in_campaign(self) -> Outcome {
        let outcome = self.execute(Verbosity::Outcome);
        // Select blocks of consecutive seeds, so that every worker gets some of them.
        let is_compared = (self.seed / 16).is_multiple_of(8);
        if is_compared || !outcome.violations.is_empty() {
            self.repeat(outcome)
        } else {
            outcome
        }
    }

    fn repeat(self, mut outcome: Outcome) -> Outcome {
        let again = self.execute(Verbosity::Outcome);
        if again != outcome {
            let what = format!("trace {:016x}, then {:016x}", outcome.hash, again.hash);
            outcome.violations.push(Violation {
                checker: "replay",
                what,
            });
        }
        outcome
    }
}

/// Installs a panic hook that saves the message for the outcome instead of printing it.
pub(crate) fn capture_panics() {
    panic::set_hook(Box::new(|info| {
        PANIC.set(Some(info.to_string().replace('\n', " ")));
    }));
}
