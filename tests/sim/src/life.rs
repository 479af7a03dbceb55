//! One life, whatever its kind, and what came of it, panics included.

use std::cell::RefCell;
use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::str::FromStr;

use crate::checkers::Violation;
use crate::outcome::{Outcome, Tally, Telling};
use crate::{node, store};

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// What lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A whole node with clients.
    Node,
    /// The store of one shard.
    Storage,
    /// Several nodes with clients.
    Cluster,
    /// A cluster with several topics and with operators.
    Operations,
}

impl Kind {
    /// Every kind.
    pub(crate) const ALL: [Self; 4] = [Self::Node, Self::Storage, Self::Cluster, Self::Operations];

    /// What is lived if nobody says: a life of a cluster takes as long as many others.
    pub(crate) const USUAL: [Self; 2] = [Self::Node, Self::Storage];
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Storage => "storage",
            Self::Cluster => "cluster",
            Self::Operations => "operations",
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

/// A life that can be lived again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Life {
    /// What lives.
    pub(crate) kind: Kind,
    /// From what everything follows.
    pub(crate) seed: u64,
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.seed)
    }
}

impl Life {
    /// Lives it. A panic of the product, a broken invariant, is a violation like any other.
    pub(crate) fn live(self, telling: Telling) -> Outcome {
        let lived = panic::catch_unwind(AssertUnwindSafe(|| match self.kind {
            Kind::Node => node::live(self.seed, telling),
            Kind::Storage => store::live(self.seed, telling),
            Kind::Cluster => node::live_in_cluster(self.seed, telling),
            Kind::Operations => node::live_in_operation(self.seed, telling),
        }));
        lived.unwrap_or_else(|_| Outcome {
            violations: vec![Violation {
                checker: "panic",
                what: PANIC.take().unwrap_or_default(),
            }],
            hash: 0,
            tally: Tally::default(),
        })
    }

    /// Lives it twice: the second life must be the first one again.
    pub(crate) fn live_twice(self, telling: Telling) -> Outcome {
        self.repeat(self.live(telling))
    }

    /// Lives it as one of many: again only if it failed, or if its seed is one of the eighth that is compared.
    pub(crate) fn live_among_many(self) -> Outcome {
        let outcome = self.live(Telling::Outcome);
        // Neighbours, because a worker gets every second seed or fewer.
        let is_compared = (self.seed / 16).is_multiple_of(8);
        if is_compared || !outcome.violations.is_empty() {
            self.repeat(outcome)
        } else {
            outcome
        }
    }

    fn repeat(self, mut outcome: Outcome) -> Outcome {
        let again = self.live(Telling::Outcome);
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

/// Keeps the message of a panic for the outcome, in place of printing it.
pub(crate) fn keep_panics() {
    panic::set_hook(Box::new(|info| {
        PANIC.set(Some(info.to_string().replace('\n', " ")));
    }));
}
