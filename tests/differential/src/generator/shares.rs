//! Generates the requests of share groups (KIP-932).
//!
//! The scripts avoid the differences in `docs/queues.md`. A member subscribes only to a missing
//! topic, because Kafka assigns partitions later, and offsets are described only after a reset.

use wire::api::ApiKey;
use wire::messages::share_acknowledge::{ACCEPT, EPOCH_CLOSE, EPOCH_OPEN, REJECT, RELEASE, RENEW};

use super::state::Generator;
use crate::script::{ADMIN_CONNECTION, RUN, UNKNOWN_ID};
use crate::tree::{ResponseRef, Tree, body};

/// Member IDs in the form that Kafka's clients use.
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAg";
const OTHER_MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAw";

/// The wait of a fetch for which there are records. It ends before the test's own timeout.
const WAIT_MS: i32 = 15_000;

/// A member's share session for one partition.
struct Session {
    group: String,
    member: &'static str,
    topic_id: Tree,
    partition: i32,
    epoch: i32,
}

impl Session {
    /// Returns the next ShareAcknowledge request.
    fn acknowledge(&mut self, batches: Vec<Tree>) -> Tree {
        let partition = body! { partition_index: self.partition, acknowledgement_batches: batches };
        let topic = body! { topic_id: self.topic_id.clone(), partitions: vec![partition] };
        self.epoch += 1;
        body! {
            group_id: self.group.clone(), member_id: self.member,
            share_session_epoch: self.epoch - 1, topics: vec![topic],
        }
    }

    /// Returns the next ShareFetch request.
    fn fetch(&mut self, batches: Vec<Tree>, records_max: i32, wait_ms: i32) -> Tree {
        let mut request = self.acknowledge(batches);
        request.set("max_wait_ms", wait_ms);
        request.set("min_bytes", 1);
        request.set("max_bytes", 1 << 20);
        request.set("max_records", records_max);
        request.set("batch_size", records_max);
        request
    }
}

fn range(first: i64, last: i64, types: &[i8]) -> Tree {
    body! { first_offset: first, last_offset: last, acknowledge_types: types.to_vec() }
}

impl Generator {
    /// Adds the life of a new group, with invalid requests in between.
    pub(super) fn share_group_step(&mut self) {
        let group = format!("{RUN}-workers-{}", self.fresh());
        match self.rng.below(3) {
            0 => self.missing_share_group(&group),
            1 => self.share_membership(&group),
            _ => self.queue(&group),
        }
        self.send_admin(ApiKey::DeleteGroups, body! { groups_names: vec![group] });
    }

    fn missing_share_group(&mut self, group: &str) {
        for (member, epoch) in [("a", 1), ("a", 0), ("", 1), ("a", -2)] {
            let beat = body! { group_id: group, member_id: member, member_epoch: epoch };
            self.send_admin(ApiKey::ShareGroupHeartbeat, beat);
        }
        let other = self.any_group();
        for group in [group, other.as_str()] {
            self.describe_share_group(group);
            self.send_admin(ApiKey::DeleteShareGroupOffsets, body! { group_id: group });
        }
        for (key, epoch) in [
            (ApiKey::ShareFetch, 3),
            (ApiKey::ShareAcknowledge, 3),
            (ApiKey::ShareAcknowledge, EPOCH_OPEN),
            (ApiKey::ShareAcknowledge, EPOCH_CLOSE),
        ] {
            let body = body! { group_id: group, member_id: MEMBER, share_session_epoch: epoch };
            self.send_admin(key, body);
        }
        self.describe_share_offsets(group, Tree::Null);
        self.send_admin(ApiKey::AlterShareGroupOffsets, body! { group_id: "" });
    }

    fn share_membership(&mut self, group: &str) {
        let beat = |member: &str, epoch: i32| {
            body! { group_id: group, member_id: member, member_epoch: epoch }
        };
        let (key, mut join) = (ApiKey::ShareGroupHeartbeat, beat("a", 0));
        join.set("subscribed_topic_names", vec![format!("{RUN}-absent")]);
        self.send_admin(key, join);
        for (member, epoch) in [("a", 2), ("a", 9), ("b", 2), ("b", -1)] {
            self.send_admin(key, beat(member, epoch));
        }
        self.describe_share_group(group);
        self.list_groups();
        self.send_admin(ApiKey::DescribeGroups, body! { groups: vec![group] });
        self.send_admin(ApiKey::AlterShareGroupOffsets, body! { group_id: group });
        self.send_admin(ApiKey::DeleteShareGroupOffsets, body! { group_id: group });
        self.send_admin(ApiKey::DeleteGroups, body! { groups_names: vec![group] });
        self.send_admin(key, beat("a", -1));
    }

    /// Writes three batches to a new topic, starts the group at the second, and works through them.
    fn queue(&mut self, group: &str) {
        let name = format!("{RUN}-jobs-{}", self.fresh());
        self.others.push(name.clone());
        let topic = body! { name: name.as_str(), num_partitions: 1, replication_factor: 1 };
        let (step, path) = (self.create_by_ids(topic), "topics.0.topic_id".to_owned());
        let id = Tree::from(ResponseRef { step, path });
        let counts = [(); 3].map(|()| {
            let (records, count) = self.batch();
            let partitions = vec![body! { index: 0, records: records }];
            let topic =
                body! { name: name.as_str(), topic_id: id.clone(), partition_data: partitions };
            let body = body! { acks: -1, timeout_ms: 20_000, topic_data: vec![topic] };
            self.send_admin(ApiKey::Produce, body);
            count
        });
        let start = |index: i32| body! { partition_index: index, start_offset: counts[0] };
        let topic = body! { topic_name: name.as_str(), partitions: vec![start(0), start(7)] };
        let reset = body! { group_id: group, topics: vec![topic] };
        self.send_admin(ApiKey::AlterShareGroupOffsets, reset);
        self.describe_share_group(group);
        self.describe_share_offsets(group, Tree::Null);
        let named = vec![body! { topic_name: name.as_str(), partitions: vec![0] }];
        self.describe_share_offsets(group, named.into());
        self.work(group, &id, counts[0], counts.iter().sum::<i64>() - 1);
        let deletion = body! { group_id: group, topics: vec![body! { topic_name: name }] };
        self.send_admin(ApiKey::DeleteShareGroupOffsets, deletion);
        self.describe_share_offsets(group, Tree::Null);
    }

    /// Acquires the two batches from `first` to `last`, and acknowledges them in every way.
    fn work(&mut self, group: &str, topic_id: &Tree, first: i64, last: i64) {
        let (fetch, acknowledge) = (ApiKey::ShareFetch, ApiKey::ShareAcknowledge);
        let open = |member| Session {
            group: group.to_owned(),
            member,
            topic_id: topic_id.clone(),
            partition: 0,
            epoch: EPOCH_OPEN,
        };
        let one = |kind| vec![range(first, first, &[kind])];
        let (mut session, mut other) = (open(MEMBER), open(OTHER_MEMBER));
        self.send_admin(fetch, open(MEMBER).fetch(one(ACCEPT), 1, 0));
        self.send_admin(fetch, session.fetch(Vec::new(), 1, WAIT_MS));
        self.send_admin(fetch, session.fetch(Vec::new(), 100, WAIT_MS));
        self.send_admin(fetch, other.fetch(Vec::new(), 100, 0));
        self.send_admin(acknowledge, other.acknowledge(one(ACCEPT)));
        for batches in [
            vec![range(last, first, &[ACCEPT])],
            vec![range(first, first, &[ACCEPT, ACCEPT])],
            vec![range(first, first, &[])],
            vec![range(last, last, &[ACCEPT]), range(first, first, &[ACCEPT])],
            vec![range(last + 9, last + 9, &[ACCEPT])],
            vec![range(0, 0, &[ACCEPT])],
            one(9),
            one(RENEW),
        ] {
            self.send_admin(acknowledge, session.acknowledge(batches));
        }
        let mut renew = session.acknowledge(one(RENEW));
        renew.set("is_renew_ack", true);
        self.send_within(ADMIN_CONNECTION, acknowledge, (2, 2), renew);
        self.send_admin(acknowledge, session.acknowledge(one(RELEASE)));
        self.send_admin(fetch, session.fetch(Vec::new(), 100, WAIT_MS));
        let kind = self.rng.choose(&[ACCEPT, REJECT]);
        self.send_admin(fetch, session.fetch(one(kind), 100, 0));
        other.partition = 7;
        self.send_admin(acknowledge, other.acknowledge(one(ACCEPT)));
        other.topic_id = Tree::Uuid(UNKNOWN_ID);
        for epoch in [9, EPOCH_CLOSE] {
            other.epoch = epoch;
            self.send_admin(acknowledge, other.acknowledge(one(ACCEPT)));
        }
        session.epoch = EPOCH_CLOSE;
        let rest = vec![range(first + 1, last, &[ACCEPT])];
        self.send_admin(acknowledge, session.acknowledge(rest));
    }

    fn describe_share_group(&mut self, group: &str) {
        let operations = self.rng.once_in(3);
        let body = body! { group_ids: vec![group], include_authorized_operations: operations };
        self.send_admin(ApiKey::ShareGroupDescribe, body);
    }

    fn describe_share_offsets(&mut self, group: &str, topics: Tree) {
        let groups = vec![body! { group_id: group, topics: topics }];
        self.send_admin(ApiKey::DescribeShareGroupOffsets, body! { groups: groups });
    }
}
