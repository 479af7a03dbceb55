//! The ACLs and users that a run has changed, and the check of a node's response against them.
//!
//! Each entry is a Deny on a topic that does not exist, a user, or a password. It is created once
//! and deleted at most once, and its name is never used again. A response must reflect every change
//! that was acknowledged before its horizon, which is the later of two times: the start of the
//! node's process, and the creation of the newest entry that the response itself shows.

use std::collections::{BTreeMap, BTreeSet};

use types::{Monotonic, NodeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Deny,
    User,
    /// A password of the user with this number. Setting the next one deletes it.
    Password(usize),
}

/// Returns the name of the user of [`Kind::Password`].
pub(super) fn user_name(number: usize) -> String {
    format!("user-{number}")
}

/// A request that creates or deletes an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) sent: Monotonic,
    pub(super) acknowledged: Option<Monotonic>,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) creation: Change,
    pub(super) deletion: Option<Change>,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) entries: Vec<Entry>,
    /// The time at which each node's current process was started.
    pub(super) started: BTreeMap<NodeId, Monotonic>,
}

impl Rules {
    /// Accepts that any change so far may have been undone.
    pub(super) fn forget_acknowledgements(&mut self) {
        for entry in &mut self.entries {
            entry.creation.acknowledged = None;
            if let Some(deletion) = &mut entry.deletion {
                deletion.acknowledged = None;
            }
        }
    }

    /// Checks a response that shows `shown` out of the first `count` entries. `since` is a time
    /// before which the node must know every change.
    pub(super) fn check(
        &self,
        (kind, count): (Kind, usize),
        shown: &BTreeSet<String>,
        since: Monotonic,
    ) -> Result<(), String> {
        let horizon = self.horizon((kind, count), shown, since);
        let mut entries = self.entries[..count].iter().filter(|it| it.kind == kind);
        entries.try_for_each(|it| it.check(shown.contains(&it.name), horizon))
    }

    /// Returns the time before which the node that gave this response must know every change.
    pub(super) fn horizon(
        &self,
        (kind, count): (Kind, usize),
        shown: &BTreeSet<String>,
        since: Monotonic,
    ) -> Monotonic {
        let entries = self.entries[..count].iter().filter(|it| it.kind == kind);
        let seen = entries.filter(|it| shown.contains(&it.name));
        seen.map(|it| it.creation.sent).fold(since, Monotonic::max)
    }

    /// Returns whether the cluster certainly has an ACL until the next change.
    pub(super) fn has_lasting_acl(&self) -> bool {
        let mut denies = self.entries.iter().filter(|it| it.kind == Kind::Deny);
        denies.any(|it| it.creation.acknowledged.is_some() && it.deletion.is_none())
    }
}

impl Entry {
    /// Checks whether the entry applies on a node that must know every change before `horizon`.
    pub(super) fn check(&self, applies: bool, horizon: Monotonic) -> Result<(), String> {
        let is_known = |change: Change| change.acknowledged.is_some_and(|at| at < horizon);
        match (applies, self.deletion) {
            (true, Some(deletion)) if is_known(deletion) => {
                Err(format!("{self:?} still applies after {horizon:?}"))
            }
            (false, None) if is_known(self.creation) => {
                Err(format!("{self:?} does not apply after {horizon:?}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_response_must_reflect_the_changes_before_its_horizon() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let change = |sent| Change {
            sent: at(sent),
            acknowledged: Some(at(sent + 1)),
        };
        let entry = |name: &str, created, deleted: Option<u64>| Entry {
            kind: Kind::Deny,
            name: name.to_owned(),
            creation: change(created),
            deletion: deleted.map(change),
        };
        let entries = vec![
            entry("a", 10, None),
            entry("b", 20, Some(30)),
            entry("c", 40, None),
        ];
        let rules = Rules {
            entries,
            ..Rules::default()
        };
        let passes = |shown: &str, started| {
            let shown = shown.chars().map(String::from).collect();
            rules.check((Kind::Deny, 3), &shown, at(started)).is_ok()
        };
        assert!(passes("", 0) && passes("ab", 0) && passes("ac", 50));
        assert!(!passes("", 15) && !passes("b", 0) && !passes("abc", 0) && !passes("ab", 35));
    }
}
