//! Generates the requests of the consumer protocol (KIP-848).
//!
//! Each group has one member, because Kafka delays the assignments that follow a group's first.

use wire::api::ApiKey;

use super::state::Generator;
use crate::script::RUN;
use crate::tree::{Tree, body};

impl Generator {
    /// Adds the life of a new group, with invalid requests in between.
    pub(super) fn consumer_group_step(&mut self) {
        let group = format!("{RUN}-consumers-{}", self.fresh());
        let beat = |member: &str, epoch: i32| {
            body! { group_id: group.clone(), member_id: member, member_epoch: epoch }
        };
        let join = |assignor: &str, pattern: Tree| {
            body! {
                group_id: group.clone(), member_id: "a", member_epoch: 0,
                rebalance_timeout_ms: 60_000, subscribed_topic_names: vec![format!("{RUN}-absent")],
                subscribed_topic_regex: pattern, server_assignor: assignor,
                topic_partitions: Vec::<Tree>::new(),
            }
        };
        let key = ApiKey::ConsumerGroupHeartbeat;
        self.send_admin(key, beat("a", 1));
        self.send_admin(key, join("best", Tree::Null));
        let assignor = self.rng.choose(&["uniform", "range"]);
        self.send_admin(key, join(assignor, Tree::Null));
        let pattern = join(assignor, "[".into());
        self.send_within(crate::script::ADMIN_CONNECTION, key, (1, 1), pattern);
        for (member, epoch) in [
            ("a", 2),
            ("a", 9),
            ("b", 2),
            ("", 2),
            ("b", 0),
            ("a", -2),
            ("a", -3),
        ] {
            self.send_admin(key, beat(member, epoch));
        }
        let operations = self.rng.once_in(3);
        let groups = vec![group.clone(), self.any_group()];
        for group in groups {
            let body = body! { group_ids: vec![group], include_authorized_operations: operations };
            self.send_admin(ApiKey::ConsumerGroupDescribe, body);
        }
        self.send_admin(
            ApiKey::DescribeGroups,
            body! { groups: vec![group.clone()] },
        );
        let delete = body! { groups_names: vec![group.clone()] };
        self.send_admin(ApiKey::DeleteGroups, delete.clone());
        self.send_admin(key, beat("a", -1));
        self.send_admin(ApiKey::DeleteGroups, delete);
    }
}
