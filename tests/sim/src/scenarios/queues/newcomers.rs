//! Creates share groups throughout a run, and checks that each starts where its config says.
//!
//! A group subscribes as soon as its config is confirmed, when some nodes may still lack it.

use client::admin::{self, ConfigChange, ConfigResource};
use types::TopicId;
use wire::messages::share_acknowledge::{self, EPOCH_CLOSE, EPOCH_OPEN};
use wire::messages::{
    delete_groups, describe_share_group_offsets as describe, share_fetch, share_group_heartbeat,
};

use super::admin::{EPOCH_JOIN, EPOCH_LEAVE};
use crate::harness::link::pause;
use crate::scenarios::transactions::caller::{Caller, Target, name};
use crate::scenarios::transactions::topics::{self, PLAIN};

/// No other client has a number from this one on.
const NUMBER_FIRST: u32 = 1_000_000;

/// The number of descriptions after which a group without starts is given up.
const DESCRIPTIONS_MAX: u32 = 8;

/// Works until the run finishes.
pub(super) async fn run(mut caller: Caller) {
    let mut number = NUMBER_FIRST;
    while !caller.is_finishing() {
        number += 1;
        let mut newcomer = Newcomer {
            caller: &mut caller,
            number,
        };
        Box::pin(newcomer.visit()).await;
        pause(&mut caller.rng, 100, 700).await;
    }
}

struct Newcomer<'a> {
    caller: &'a mut Caller,
    number: u32,
}

impl Newcomer<'_> {
    async fn visit(&mut self) -> Option<()> {
        let topic_id = self.caller.describe_topic(PLAIN).await?.topic_id;
        Box::pin(self.configure()).await?;
        Box::pin(self.heartbeat(EPOCH_JOIN)).await?;
        if self.caller.rng.percent(50) {
            for (_, index) in topics::partitions(PLAIN) {
                Box::pin(self.fetch(topic_id, index)).await;
            }
        }
        for _ in 0..DESCRIPTIONS_MAX {
            if Box::pin(self.check_starts()).await == Some(true) {
                break;
            }
            pause(&mut self.caller.rng, 20, 200).await;
        }
        Box::pin(self.heartbeat(EPOCH_LEAVE)).await?;
        let groups_names = vec![name(self.number)];
        let (target, request) = (self.coordinator(), delete_groups::Request { groups_names });
        let deleted = self.caller.call_once(target, &request, i16::MAX).await;
        deleted.ok().map(drop)
    }

    fn coordinator(&self) -> Target {
        Target::Group(self.number)
    }

    async fn configure(&mut self) -> Option<()> {
        let change = ConfigChange {
            name: "share.auto.offset.reset".to_owned(),
            value: Some("earliest".to_owned()),
        };
        let request = admin::alter_configs(&ConfigResource::Group(name(self.number)), &[change]);
        let nodes = self.caller.all_nodes();
        let target = Target::Node(self.caller.rng.pick(&nodes));
        let response = self.caller.call_once(target, &request, i16::MAX).await;
        (response.ok()?.responses.first()?.error_code == 0).then_some(())
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Option<()> {
        let request = share_group_heartbeat::Request {
            group_id: name(self.number),
            member_id: name(self.number),
            member_epoch,
            subscribed_topic_names: (member_epoch == EPOCH_JOIN).then(|| vec![PLAIN.to_owned()]),
            ..Default::default()
        };
        let response = (self.caller).call_once(self.coordinator(), &request, i16::MAX);
        (response.await.ok()?.error_code == 0).then_some(())
    }

    /// Lets the leader propose a start, by a fetch that has no assignment and takes no record.
    async fn fetch(&mut self, topic_id: TopicId, partition_index: i32) {
        let (target, id) = (Target::Leader((PLAIN, partition_index)), name(self.number));
        let partitions = vec![share_acknowledge::Partition {
            partition_index,
            acknowledgement_batches: Vec::new(),
        }];
        let mut request = share_fetch::Request {
            group_id: Some(id.clone()),
            member_id: Some(id),
            share_session_epoch: EPOCH_OPEN,
            topics: vec![share_acknowledge::Topic {
                topic_id,
                partitions,
            }],
            max_bytes: 0,
            ..Default::default()
        };
        let _opened = self.caller.call_once(target, &request, i16::MAX).await;
        pause(&mut self.caller.rng, 20, 100).await;
        (request.share_session_epoch, request.topics) = (EPOCH_CLOSE, Vec::new());
        let _closed = self.caller.call_once(target, &request, i16::MAX).await;
        self.caller.forget(target);
    }

    /// Returns whether every partition has a start. The topic keeps all records, so that must be 0.
    async fn check_starts(&mut self) -> Option<bool> {
        let groups = vec![describe::Group {
            group_id: name(self.number),
            topics: None,
        }];
        let (target, request) = (self.coordinator(), describe::Request { groups });
        let response = self.caller.call_once(target, &request, i16::MAX).await;
        let group = response.ok()?.groups.pop()?;
        let partitions = group.topics.iter().flat_map(|it| &it.partitions);
        let starts: Vec<i64> = partitions.map(|it| it.start_offset).collect();
        if starts.iter().any(|&it| it > 0) {
            let what = format!("the share group {} is set to `earliest`", self.number);
            (self.caller).violation(&format!("{what}, but starts at {starts:?}"));
        }
        let started = starts.iter().filter(|&&it| it >= 0).count();
        Some(started == topics::partitions(PLAIN).count())
    }
}
