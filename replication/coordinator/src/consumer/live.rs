//! The part of a group that exists only in memory.

use std::collections::{BTreeMap, BTreeSet};

use types::Monotonic;

use crate::catalog::Subscriber;
use crate::consumer::state::ConsumerState;
use crate::text::{MemberId, Text};

#[derive(Clone, Debug)]
pub(crate) struct ConsumerGroup {
    /// The persistent state with the write in flight already applied.
    pub(crate) state: ConsumerState,
    /// The client for which each pattern is resolved. A new coordinator learns it from a heartbeat.
    pub(crate) subscribers: BTreeMap<Text, Subscriber>,
    /// The time since which a member has waited for partitions of others.
    pub(crate) waiting_since: BTreeMap<MemberId, Monotonic>,
    /// Classic members that have joined, but not yet sent SyncGroup.
    pub(crate) unsynced: BTreeSet<MemberId>,
}

impl ConsumerGroup {
    pub(crate) fn new(state: ConsumerState) -> Self {
        Self {
            state,
            subscribers: BTreeMap::new(),
            waiting_since: BTreeMap::new(),
            unsynced: BTreeSet::new(),
        }
    }
}
