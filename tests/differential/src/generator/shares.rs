//! Generates the requests of share groups (KIP-932), for a group and a session that do not exist.

use wire::api::ApiKey;

use super::state::Generator;
use crate::script::{ADMIN_CONNECTION, RUN};
use crate::tree::{Tree, body};

/// A member ID in the form that Kafka's clients use.
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAg";

impl Generator {
    pub(super) fn share_group_step(&mut self) {
        let group = format!("{RUN}-workers-{}", self.fresh());
        for (member, epoch) in [("a", 1), ("a", 0), ("", 1), ("a", -2)] {
            let beat = body! { group_id: group.clone(), member_id: member, member_epoch: epoch };
            self.send_admin(ApiKey::ShareGroupHeartbeat, beat);
        }
        let describe = body! { group_ids: vec![group.clone()] };
        self.send_admin(ApiKey::ShareGroupDescribe, describe);
        for (key, epoch) in [
            (ApiKey::ShareFetch, 3),
            (ApiKey::ShareAcknowledge, 3),
            (ApiKey::ShareAcknowledge, 0),
            (ApiKey::ShareAcknowledge, -1),
        ] {
            let body = body! {
                group_id: group.clone(), member_id: MEMBER, share_session_epoch: epoch,
            };
            for version in [1, 2] {
                self.send_within(ADMIN_CONNECTION, key, (version, version), body.clone());
            }
        }
        let key = ApiKey::DescribeShareGroupOffsets;
        for version in [0, 1] {
            let groups = vec![body! { group_id: group.clone(), topics: Tree::Null }];
            let versions = (version, version);
            self.send_within(ADMIN_CONNECTION, key, versions, body! { groups: groups });
        }
        self.send_admin(ApiKey::AlterShareGroupOffsets, body! { group_id: "" });
        self.send_admin(ApiKey::DeleteShareGroupOffsets, body! { group_id: "" });
    }
}
