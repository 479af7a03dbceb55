//! The result of a run.

use std::fmt;

use types::Monotonic;

use crate::checkers::{self, Violation};
use crate::history::{Event, History};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) violations: Vec<Violation>,
    /// The hash of every step of the simulation. It is equal for identical runs.
    pub(crate) hash: u64,
    pub(crate) tally: Tally,
}

/// Statistics on the work done in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) virtual_ms: u64,
    /// The number of power failures and kills.
    pub(crate) failures: u64,
    /// The number of acknowledged batches.
    pub(crate) acknowledged: u64,
    /// The number of records read.
    pub(crate) read: u64,
    pub(crate) tiers: TierCounts,
}

/// The work of tiered storage that a run counts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TierEvent {
    Upload,
    Commit,
    /// A listing of one partition's objects.
    Sweep,
    Deletion,
    /// A download of an object's state, which only a restart of a log or a recovery needs.
    Restart,
    /// A request for blocks.
    Download,
    /// A consumer has got a record that its node has only in the store.
    Fetch,
    /// The same for a share group.
    Delivery,
}

/// The number of times that each [`TierEvent`] has happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TierCounts(pub(crate) [u64; 8]);

/// Continues a list of counts, unless all are zero.
impl fmt::Display for TierCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [
            "uploads",
            "commits",
            "sweeps",
            "deleted objects",
            "restarts at the tiered end",
            "remote reads",
            "records fetched from the store",
            "share deliveries from the store",
        ];
        if *self != Self::default() {
            for (count, name) in self.0.iter().zip(names) {
                write!(f, ", {count} {name}")?;
            }
        }
        Ok(())
    }
}

impl Outcome {
    /// Runs the checkers on a history and counts its events.
    pub(crate) fn from_history(history: &History, hash: u64, end: Monotonic) -> Self {
        let mut tally = Tally {
            virtual_ms: u64::try_from(end.since_start().as_millis()).unwrap_or(u64::MAX),
            ..Tally::default()
        };
        for (_, event) in history.events() {
            match event {
                Event::Acknowledged { .. } => tally.acknowledged += 1,
                Event::Read { records, .. } => {
                    tally.read += u64::try_from(records.len()).unwrap_or(0);
                }
                Event::Failed(_) => tally.failures += 1,
                _ => {}
            }
        }
        Self {
            violations: checkers::check(history),
            hash,
            tally,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally {
            virtual_ms,
            failures,
            acknowledged,
            read,
            tiers,
        } = self.tally;
        write!(
            f,
            "{virtual_ms} ms, {failures} failures, {acknowledged} batches acknowledged, {read} \
             records read{tiers}, {} violations, trace {:016x}",
            self.violations.len(),
            self.hash
        )?;
        for violation in &self.violations {
            write!(f, "\n  {violation}")?;
        }
        Ok(())
    }
}

/// The amount of output that a run prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verbosity {
    /// Only the outcome.
    Outcome,
    /// Every event, on standard output.
    History,
}
