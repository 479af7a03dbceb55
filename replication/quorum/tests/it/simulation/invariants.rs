//! The invariants that must hold in every run. A violation panics.

use std::collections::BTreeMap;

use types::VoterId;
use types::quorum::EntryId;

use rng::mix;

/// A minimal state machine, consisting of a digest of the applied entries and the index of the last
/// decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) applied: u64,
    digest: u64,
    pub(crate) last_decision: u64,
}

impl State {
    /// Decodes the state of a snapshot, which is empty in a newly bootstrapped quorum.
    pub(crate) fn decode(last: EntryId, bytes: &[u8]) -> Self {
        let mut numbers = bytes
            .as_chunks::<8>()
            .0
            .iter()
            .map(|chunk| u64::from_le_bytes(*chunk));
        Self {
            applied: last.index,
            digest: numbers.next().unwrap_or(0),
            last_decision: numbers.next().unwrap_or(0),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [self.digest, self.last_decision]
            .map(u64::to_le_bytes)
            .concat()
    }

    pub(crate) fn apply(&mut self, id: EntryId, data: &[u8]) {
        assert_eq!(
            id.index,
            self.applied + 1,
            "an entry was skipped or applied twice"
        );
        self.applied = id.index;
        let digest = mix(self.digest ^ id.term);
        self.digest = data
            .iter()
            .fold(digest, |sum, &byte| mix(sum ^ u64::from(byte)));
        if let Some(decided_on) = data.first_chunk() {
            let decided_on = u64::from_le_bytes(*decided_on);
            assert_eq!(
                decided_on, self.last_decision,
                "{id:?} was decided on an old state"
            );
            self.last_decision = id.index;
        }
    }
}

#[derive(Default)]
pub(crate) struct Invariants {
    /// The state after each index, from the first member that applied it.
    states: BTreeMap<u64, State>,
    leaders: BTreeMap<u64, VoterId>,
    /// The highest index acknowledged to a client.
    pub(crate) acknowledged: u64,
    pub(crate) decisions: u64,
    pub(crate) reads: u64,
    pub(crate) removals: u64,
    pub(crate) installs: u64,
}

impl Invariants {
    /// Checks that all members apply the same entry at each index.
    pub(crate) fn applied(&mut self, member: VoterId, state: State) {
        let first = *self.states.entry(state.applied).or_insert(state);
        assert_eq!(first, state, "{member} applied a different entry");
    }

    /// Checks that each term has at most one leader.
    pub(crate) fn leads(&mut self, member: VoterId, term: u64) {
        let first = *self.leaders.entry(term).or_insert(member);
        assert_eq!(first, member, "two leaders in term {term}");
    }

    pub(crate) fn acknowledge(&mut self, index: u64) {
        self.acknowledged = self.acknowledged.max(index);
        self.decisions += 1;
    }

    /// Checks that a read sees everything that was acknowledged before it started.
    pub(crate) fn read(&mut self, state: State, started_at: u64) {
        assert!(
            state.applied >= started_at,
            "a read at {} misses what was acknowledged at {started_at}",
            state.applied
        );
        self.reads += 1;
    }

    /// Returns the state after the last committed entry, as a fingerprint of the run.
    pub(crate) fn trace(&self) -> Option<State> {
        self.states.last_key_value().map(|(_, state)| *state)
    }
}
