//! The result of checking the records of a run, and how it decides the outcome of a command.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The records that were checked, and what was wrong with them. All counts include the warm-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Verification {
    pub(crate) checked: u64,
    pub(crate) lost: u64,
    pub(crate) repeated: u64,
    pub(crate) reordered: u64,
    pub(crate) changed: u64,
    /// Checked records that carry no producer and sequence, so that their order is unknown.
    pub(crate) unnumbered: u64,
    /// Acknowledged records that were not read.
    pub(crate) unchecked: u64,
    /// Records that retention or compaction removed before they were read.
    pub(crate) removed: u64,
    /// Records that were sent with acks=0 and are not in the log.
    pub(crate) dropped: u64,
    /// Records of other producers, in a topic that the run does not have to itself.
    pub(crate) foreign: u64,
    /// The times that reading back was resumed after an error or a closed connection.
    pub(crate) retries: u64,
    /// The reason why records could not be read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

impl Verification {
    /// Adds the counts of other records.
    pub(crate) fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Keeps the higher counts of two consumers that read the same records.
    pub(crate) fn keep_highest(&mut self, other: &Self) {
        self.combine(other, u64::max);
    }

    fn combine(&mut self, other: &Self, both: fn(u64, u64) -> u64) {
        *self = Self {
            checked: both(self.checked, other.checked),
            lost: both(self.lost, other.lost),
            repeated: both(self.repeated, other.repeated),
            reordered: both(self.reordered, other.reordered),
            changed: both(self.changed, other.changed),
            unnumbered: both(self.unnumbered, other.unnumbered),
            unchecked: both(self.unchecked, other.unchecked),
            removed: both(self.removed, other.removed),
            dropped: both(self.dropped, other.dropped),
            foreign: both(self.foreign, other.foreign),
            retries: both(self.retries, other.retries),
            error: self.error.take().or_else(|| other.error.clone()),
        };
    }

    pub(crate) fn sum<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        all.into_iter().for_each(|it| sum.add(it));
        sum
    }

    /// Returns the line that leads every output if the records are not known to be intact.
    pub(crate) fn failure(&self) -> Option<String> {
        let violations = listed(&[
            (self.lost, "lost"),
            (self.repeated, "repeated"),
            (self.reordered, "reordered"),
            (self.changed, "changed"),
        ]);
        if !violations.is_empty() {
            let checked = self.checked;
            return Some(format!(
                "VIOLATION: {violations} ({checked} records checked)"
            ));
        }
        let (error, unchecked) = (self.error.as_ref()?, self.unchecked);
        if unchecked == 0 {
            return Some(format!("NOT VERIFIED: {error}"));
        }
        Some(format!(
            "NOT VERIFIED: {unchecked} records could not be read back: {error}"
        ))
    }
}

impl fmt::Display for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.checked)?;
        if self.checked > 0 || self.lost > 0 {
            write!(
                f,
                ": {} lost, {} repeated, {} reordered, {} changed",
                self.lost, self.repeated, self.reordered, self.changed
            )?;
        }
        let others = listed(&[
            (self.unnumbered, "without a sequence number"),
            (self.unchecked, "not read"),
            (self.removed, "removed by retention or compaction"),
            (self.dropped, "sent with acks=0 and not stored"),
            (self.foreign, "of other producers"),
        ]);
        if others.is_empty() {
            return Ok(());
        }
        write!(f, "; {others}")
    }
}

/// Lists the counts that are above zero.
fn listed(counts: &[(u64, &str)]) -> String {
    let counts = counts.iter().filter(|it| it.0 > 0);
    let counts = counts.map(|(count, what)| format!("{count} {what}"));
    counts.collect::<Vec<_>>().join(", ")
}

/// Fails the command if there is a failure.
pub(crate) fn check(failure: Option<String>) -> Result<(), Error> {
    failure.map_or(Ok(()), |it| Err(Error::Verification(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_violations_and_failed_reads_are_failures() {
        let mut it = Verification {
            checked: 90,
            unchecked: 4,
            removed: 3,
            dropped: 2,
            ..Verification::default()
        };
        assert_eq!(it.failure(), None);
        it.error = Some("timed out".to_owned());
        assert_eq!(
            it.failure().unwrap(),
            "NOT VERIFIED: 4 records could not be read back: timed out"
        );
        (it.lost, it.changed) = (7, 1);
        assert_eq!(
            it.failure().unwrap(),
            "VIOLATION: 7 lost, 1 changed (90 records checked)"
        );
    }
}
