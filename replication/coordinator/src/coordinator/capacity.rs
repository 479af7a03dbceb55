//! Divides a coordinator's limits among the users that own its groups.
//!
//! A group belongs to the user that has created it. The log does not name that user, so a loaded
//! group belongs to the one that [`Catalog::owner`] names.

use types::Principal;

use super::{Coordinator, charged_bytes};
use crate::catalog::Catalog;
use crate::persistent::PersistentGroup;
use crate::rules::Capacity;
use crate::text::GroupId;

/// The reserve for start offsets is this fraction of the limit.
const RESERVE_PARTS: usize = 10;

impl<C: Catalog> Coordinator<C> {
    /// Returns the user that owns a group, or that would if the group were created now.
    pub fn owner(&self, id: &GroupId) -> Principal {
        match self.owners.groups.get(id) {
            Some((user, _)) => user.clone(),
            None if self.groups.contains_key(id) => Principal::ANONYMOUS,
            None if self.owners.sender.is_anonymous() => self.catalog.owner(id),
            None => self.owners.sender.clone(),
        }
    }

    /// Counts the usage of a group from scratch, in time linear in its offsets.
    pub(super) fn recount(&mut self, id: &GroupId) {
        self.owners.update(id, |usage| {
            let (group, persistent) = (self.groups.get(id), self.persistent.group(id));
            usage.members_bytes = group.map_or(0, |it| charged_bytes(it, &self.settings));
            usage.weight = persistent.map_or(0, PersistentGroup::total_weight);
        });
    }

    /// Returns what a group may add, within the share of its owner.
    pub(super) fn capacity(&self, id: &GroupId) -> Capacity {
        let (groups_max, offsets_max) = (self.settings.groups_max, self.settings.offsets_max);
        let bytes_max = self.settings.members_bytes_max.as_usize();
        let mut used = [
            self.persistent.group_count() + self.reserved.groups,
            self.persistent.weight() + self.reserved.offsets,
            self.members_bytes,
        ];
        // Far from the limits, a request does not pay for looking up its owner.
        if used[0] > groups_max / 2 || used[1] > offsets_max / 2 || used[2] > bytes_max / 2 {
            used = self.owners.shares.loads(&self.owner(id), used);
        }
        let [groups, weight, members_bytes] = used;
        let starts_max = offsets_max.saturating_add(offsets_max.div_ceil(RESERVE_PARTS));
        Capacity {
            groups: groups_max.saturating_sub(groups),
            offsets: offsets_max.saturating_sub(weight),
            starts: starts_max.saturating_sub(weight),
            is_reserve_used: weight > offsets_max,
            members_bytes: bytes_max.saturating_sub(members_bytes),
        }
    }
}
