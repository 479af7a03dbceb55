//! Compares the histories of two members by the IDs of their terms.
//!
//! Raft identifies an entry by its term and index. A majority that includes a restored disk can
//! commit other entries under the same numbers, which is called a fork.

use types::quorum::{RECOVERY_SHIFT, TERM_STARTS_MAX, TermStart};

/// Set in the ID of a term whose leader may lack committed entries.
pub(crate) const UNVERIFIED: u64 = 1;

/// A member's history, or its most recent part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    pub(crate) committed: u64,
    /// Includes those in uncommitted entries.
    pub(crate) starts: Vec<TermStart>,
    /// Whether the history has term IDs that are older than `starts`.
    pub(crate) is_partial: bool,
}

impl Lineage {
    /// Returns the part of a history that describes the entries from index `from` on.
    pub(crate) fn since(starts: &[TermStart], from: u64, committed: u64) -> Self {
        let older = starts.partition_point(|it| it.entry.index <= from);
        let first = older.saturating_sub(1);
        let first = first.max(starts.len().saturating_sub(TERM_STARTS_MAX));
        Self {
            committed,
            starts: starts[first..].to_vec(),
            is_partial: first > 0 || starts.len() >= TERM_STARTS_MAX,
        }
    }

    /// Returns whether this history has forked from `own`. Both must have the same entries up to
    /// index `shared`.
    pub(crate) fn has_forked_from(&self, own: &[TermStart], shared: u64) -> bool {
        let is_reused = |theirs: &TermStart| {
            let found = own.binary_search_by_key(&theirs.entry.term, |it| it.entry.term);
            found.is_ok_and(|position| own[position] != *theirs)
        };
        let (ours, theirs) = (start_at(own, shared), start_at(&self.starts, shared));
        let is_known = (ours.is_some() || own.len() < TERM_STARTS_MAX)
            && (theirs.is_some() || !self.is_partial);
        (is_known && ours != theirs) || self.starts.iter().any(is_reused)
    }
}

/// A run of messages in which another member has contradicted this member's history.
pub(crate) struct Contradiction {
    /// The term in which the other member leads, if it does.
    pub(crate) leads_in: Option<u64>,
    pub(crate) first_tick: u64,
    pub(crate) last_tick: u64,
}

/// Returns the last term ID at or before an index.
fn start_at(starts: &[TermStart], index: u64) -> Option<&TermStart> {
    starts.iter().rfind(|it| it.entry.index <= index)
}

/// Returns whether no recovery of the quorum lies between two indexes. A recovered log replaces
/// every earlier one, so the two are never compared.
pub(crate) fn is_same_quorum(index: u64, other: u64) -> bool {
    index >> RECOVERY_SHIFT == other >> RECOVERY_SHIFT
}

#[cfg(test)]
mod tests {
    use types::quorum::EntryId;

    use super::*;

    fn start(term: u64, index: u64, id: u64) -> TermStart {
        let entry = EntryId { term, index };
        TermStart { entry, id }
    }

    #[test]
    fn histories_fork_where_a_term_is_reused_or_shared_entries_differ() {
        let own = [start(2, 5, 20), start(3, 10, 30)];
        let forks = |starts: &[TermStart], from, shared| {
            Lineage::since(starts, from, 0).has_forked_from(&own, shared)
        };
        assert!(!forks(&own, 0, 12) && !forks(&own[..1], 0, 9));
        assert!(forks(&[own[0], start(3, 10, 31)], 10, 0));
        let replaced = [own[0], start(4, 8, 40), start(5, 20, 50)];
        assert!(!forks(&replaced, 0, 7) && forks(&replaced, 0, 8));
        assert!(
            !forks(&replaced, 20, 8),
            "the part that was sent says nothing"
        );
        assert!(forks(&[start(4, 8, 40)], 0, 6) && forks(&[], 0, 6));
    }

    #[test]
    fn forgotten_terms_are_not_a_fork() {
        let all = (1..)
            .take(TERM_STARTS_MAX + 5)
            .map(|it| start(it, 10 * it, it));
        let all: Vec<TermStart> = all.collect();
        let (old, new) = (&all[..3], &all[5..]);
        assert!(!Lineage::since(new, 0, 0).has_forked_from(old, 30));
        assert!(!Lineage::since(old, 0, 0).has_forked_from(new, 30));
        assert_eq!(Lineage::since(&all, 0, 0).starts, new);
    }
}
