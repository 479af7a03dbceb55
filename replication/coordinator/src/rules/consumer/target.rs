//! Keeps the matches of patterns, the group epoch and the target assignment up to date.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use types::TopicName;

use crate::assignor::{Assignor, Candidate};
use crate::catalog::{Catalog, CatalogChange};
use crate::consumer::ConsumerState;
use crate::pattern::Pattern;
use crate::record::{ConsumerRecord, GroupEpoch, Matches, Partitions, TargetEpoch};
use crate::rules::consumer::draft::Draft;
use crate::settings::ConsumerSettings;
use crate::text::{MemberId, Text};
use crate::timers::TimerKey;

/// The size at which the rest of a target assignment is left to another batch.
const TARGET_BYTES_MAX: usize = 1 << 20;

impl Draft<'_, '_> {
    /// Matches all patterns against the topics that have changed.
    pub(super) fn resolve_patterns(&mut self, change: &CatalogChange) {
        let patterns: Vec<Text> = self.group.subscribers.keys().cloned().collect();
        for pattern in &patterns {
            self.resolve(pattern, change);
        }
    }

    pub(super) fn resolve(&mut self, text: &Text, change: &CatalogChange) {
        // Compiled patterns are not kept, because clients could fill the memory with them.
        let compiled = Pattern::new(text.as_str());
        let (Ok(pattern), Some(subscriber)) = (compiled, self.group.subscribers.get(text)) else {
            return;
        };
        let catalog = self.scope.catalog;
        let known = self.group.state.patterns.get(text);
        let (mut topics, names): (_, Vec<TopicName>) = match (change, known) {
            (CatalogChange::Topics(names), Some(known)) => {
                (known.topics.clone(), names.iter().cloned().collect())
            }
            _ => (BTreeSet::new(), catalog.topic_names()),
        };
        for name in names.iter().map(TopicName::as_str) {
            if !pattern.matches(name) {
                continue;
            }
            if catalog.topic(name).is_some() && catalog.may_describe(subscriber, name) {
                topics.extend(name.parse::<Text>());
            } else {
                topics.remove(name);
            }
        }
        if known.is_none_or(|known| known.topics != topics) {
            let resolved_at = self.scope.now.wall;
            let matches = Arc::new(Matches {
                topics,
                resolved_at,
            });
            self.push(ConsumerRecord::Pattern(text.clone(), Some(matches)));
            self.has_new_input = true;
        }
    }

    /// Raises the group epoch if the assignor's input has changed, and computes the target for it.
    pub(super) fn update_target(&mut self) {
        if self.has_new_input {
            self.drop_unused_patterns();
        }
        let state = &self.group.state;
        let topics_hash = topics_hash(state, self.scope.catalog);
        if self.has_new_input || state.epoch.map(|it| it.topics_hash) != Some(topics_hash) {
            let epoch = state.group_epoch().saturating_add(1);
            let epoch = GroupEpoch { epoch, topics_hash };
            self.push(ConsumerRecord::Epoch(Some(epoch)));
            self.has_new_input = false;
        }
        let state = &self.group.state;
        if state.assignment_epoch() >= state.group_epoch() {
            return;
        }
        let computed_at = state.target_epoch.map_or(0, |it| it.computed_at.0);
        let age = u64::try_from(self.scope.now.wall.0.saturating_sub(computed_at));
        let age = Duration::from_millis(age.unwrap_or(u64::MAX));
        let delay = self.timing().assignment_interval.saturating_sub(age);
        if !delay.is_zero() || !self.assign() {
            self.refresh_after(delay);
        }
    }

    pub(super) fn refresh_after(&mut self, delay: Duration) {
        let key = TimerKey::Refresh(self.scope.id.clone());
        let deadline = self.scope.now.monotonic.after(delay);
        self.scope.timers.set(key, deadline);
    }

    fn drop_unused_patterns(&mut self) {
        let members = self.group.state.members.values();
        let used: BTreeSet<Text> = members.filter_map(|it| it.pattern.clone()).collect();
        self.group.subscribers.retain(|it, _| used.contains(it));
        let stored = self.group.state.patterns.keys();
        let unused: Vec<Text> = stored.filter(|it| !used.contains(*it)).cloned().collect();
        for pattern in unused {
            self.push(ConsumerRecord::Pattern(pattern, None));
        }
    }

    /// Writes the targets that have changed. Returns `false` if they do not all fit in this batch.
    fn assign(&mut self) -> bool {
        let (state, scope) = (&self.group.state, &self.scope);
        let mut size = 0;
        for (id, target) in changed_targets(state, scope.catalog, &scope.settings.consumer) {
            if size > TARGET_BYTES_MAX {
                return false;
            }
            let record = ConsumerRecord::Target(id, Some(Arc::new(target)));
            size += record.written_bytes(self.scope.id);
            self.push(record);
        }
        self.push(ConsumerRecord::TargetEpoch(Some(TargetEpoch {
            epoch: self.group.state.group_epoch(),
            computed_at: self.scope.now.wall,
        })));
        true
    }
}

fn changed_targets(
    state: &ConsumerState,
    catalog: &dyn Catalog,
    settings: &ConsumerSettings,
) -> Vec<(MemberId, Partitions)> {
    let mut members: Vec<_> = state.members.iter().collect();
    // Static members come first, so that they keep their ranges when their member IDs change.
    members.sort_by_key(|&(_, member)| (member.instance.is_none(), &member.instance));
    let candidates = members.iter().map(|&(id, member)| {
        let matches = (member.pattern.as_ref()).and_then(|it| state.patterns.get(it));
        let names = matches.into_iter().flat_map(|it| &it.topics);
        let names = names.chain(&member.topics);
        Candidate {
            topics: names.filter_map(|it| catalog.topic(it.as_str())).collect(),
            previous: state.targets.get(id).map(Arc::as_ref),
        }
    });
    let targets = preferred_assignor(state, settings).assign(&candidates.collect::<Vec<_>>());
    let targets = members.into_iter().map(|(id, _)| id.clone()).zip(targets);
    let changed = targets.filter(|(id, new)| state.targets.get(id).map(Arc::as_ref) != Some(new));
    changed.collect()
}

/// Returns the assignor that most members name, or else the first configured one.
pub(super) fn preferred_assignor(state: &ConsumerState, settings: &ConsumerSettings) -> Assignor {
    let votes = |assignor: &Assignor| {
        let named = state.members.values().filter_map(|it| it.assignor.as_ref());
        named.filter(|it| it.as_str() == assignor.name()).count()
    };
    let assignors = settings.assignors.iter().rev().copied();
    assignors.max_by_key(votes).unwrap_or(Assignor::Uniform)
}

/// Returns the FNV-1a hash of the subscribed topics that exist, or 0 if there are none.
fn topics_hash(state: &ConsumerState, catalog: &dyn Catalog) -> i64 {
    let shapes = state.topics().filter_map(|it| catalog.topic(it.as_str()));
    let bytes = shapes.flat_map(|it| {
        let count = it.partition_count as u64;
        it.id.0.into_iter().chain(count.to_be_bytes())
    });
    let hash = bytes.fold(None, |hash: Option<u64>, byte| {
        let hash = hash.unwrap_or(0xcbf2_9ce4_8422_2325) ^ u64::from(byte);
        Some(hash.wrapping_mul(0x0100_0000_01b3))
    });
    hash.unwrap_or(0).cast_signed()
}
