//! The users that own a coordinator's groups, and what each of them uses.

use std::collections::BTreeMap;

use types::{Principal, Shares};

use crate::text::GroupId;

/// The resources that one group uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) weight: usize,
    /// The weight that its writes in flight will add.
    pub(crate) reserved: usize,
    pub(crate) members_bytes: usize,
}

impl Usage {
    fn units(self) -> [usize; 3] {
        [1, self.weight + self.reserved, self.members_bytes]
    }
}

/// The owners of the groups that exist or are being created. Anonymous ones are not stored.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    pub(crate) groups: BTreeMap<GroupId, (Principal, Usage)>,
    pub(crate) shares: Shares<3>,
    /// The user of the request that is being submitted.
    pub(crate) sender: Principal,
}

impl Owners {
    /// Gives a group to a user, unless it has an owner.
    pub(crate) fn assign(&mut self, id: &GroupId, user: Principal) {
        if !user.is_anonymous() && !self.groups.contains_key(id) {
            let usage = Usage::default();
            self.shares.change(&user, [0; 3], usage.units());
            self.groups.insert(id.clone(), (user, usage));
        }
    }

    pub(crate) fn update(&mut self, id: &GroupId, change: impl FnOnce(&mut Usage)) {
        if let Some((user, usage)) = self.groups.get_mut(id) {
            let before = usage.units();
            change(usage);
            self.shares.change(user, before, usage.units());
        }
    }

    pub(crate) fn remove(&mut self, id: &GroupId) {
        if let Some((user, usage)) = self.groups.remove(id) {
            self.shares.change(&user, usage.units(), [0; 3]);
        }
    }
}
