//! A client that commits offsets while `__consumer_offsets` has `durability=os`.
//!
//! Only a power failure of all replicas may lose such commits, and only those after the last synced
//! record. The deletion of an offset stands for all synced records here. The run's transactions and
//! share groups go on beside it, and their checkers excuse nothing because of this config.

use client::admin::{self, ConfigChange, ConfigResource};
use config::OFFSETS_TOPIC;
use wire::messages::{offset_commit, offset_delete};

use super::caller::{Caller, Target, name};
use super::ledger::Source;
use super::topics::PLAIN;
use crate::harness::context::error_name;

/// The number of a group that no other client uses.
const GROUP: u32 = 900;
const COORDINATOR: Target = Target::Group(GROUP);

/// The last version of OffsetCommit that takes topic names.
const COMMIT_VERSION: i16 = 9;

pub(super) struct Committer {
    caller: Caller,
    /// The group's offsets for two partitions after each write since the last synced one, which
    /// comes first. Zero stands for no offset.
    states: Vec<[u32; 2]>,
    last_offset: u32,
}

impl Committer {
    pub(super) fn new(caller: Caller) -> Self {
        Self {
            caller,
            states: vec![[0; 2]],
            last_offset: 0,
        }
    }

    pub(super) async fn configure(&mut self) {
        // This creates the topic.
        self.commit(0).await;
        self.set_durability(Some("os")).await;
    }

    pub(super) async fn set_durability(&mut self, value: Option<&str>) {
        self.caller
            .trace(format_args!("the durability of commits becomes {value:?}"));
        let change = ConfigChange {
            name: "durability".to_owned(),
            value: value.map(str::to_owned),
        };
        let request = admin::alter_configs(&ConfigResource::Topic(OFFSETS_TOPIC.into()), &[change]);
        loop {
            let response = self.caller.call_any(&request).await;
            if response.is_some_and(|it| it.responses[0].error_code == 0) {
                return;
            }
            self.caller.back_off().await;
        }
    }

    /// Writes a synced record, and then as many plain commits as one of `counts` says.
    pub(super) async fn write(&mut self, counts: &[u32]) {
        self.commit(0).await;
        self.commit(1).await;
        self.delete_second().await;
        for _ in 0..self.caller.rng.pick(counts) {
            self.commit(0).await;
        }
    }

    /// Compares the group's offsets with the acknowledged writes, after a crash.
    pub(super) async fn check(&mut self, may_lose: bool) {
        self.caller.disconnect();
        let mut found = [0; 2];
        for (index, offset) in (0..).zip(&mut found) {
            let source = Source {
                group: GROUP,
                partition: (PLAIN, index),
            };
            *offset = self.caller.position(source).await;
        }
        let states = std::mem::replace(&mut self.states, vec![found]);
        let what = format!("the plain offsets are {found:?} after {states:?}");
        if states.last() == Some(&found) || (may_lose && states.contains(&found)) {
            self.caller.trace(format_args!("{what}"));
        } else {
            self.caller.violation(&what);
        }
    }

    fn latest(&self) -> [u32; 2] {
        *self.states.last().expect("there is always a state")
    }

    async fn commit(&mut self, partition: u8) {
        self.last_offset += 1;
        let request = offset_commit::Request {
            group_id: name(GROUP),
            generation_id_or_member_epoch: -1,
            topics: vec![offset_commit::Topic {
                name: PLAIN.to_owned(),
                partitions: vec![offset_commit::Partition {
                    partition_index: partition.into(),
                    committed_offset: self.last_offset.into(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code_of = |it: &offset_commit::Response| it.topics[0].partitions[0].error_code;
        let sent = self
            .caller
            .insist(COORDINATOR, (&request, COMMIT_VERSION), code_of);
        if let Err(code) = sent.await {
            (self.caller).violation(&format!("OffsetCommit failed: {}", error_name(code)));
        }
        let mut state = self.latest();
        state[usize::from(partition)] = self.last_offset;
        self.states.push(state);
    }

    async fn delete_second(&mut self) {
        let request = offset_delete::Request {
            group_id: name(GROUP),
            topics: vec![offset_delete::Topic {
                name: PLAIN.to_owned(),
                partitions: vec![offset_delete::Partition { partition_index: 1 }],
            }],
        };
        let code_of = |it: &offset_delete::Response| match it.error_code {
            0 => it.topics[0].partitions[0].error_code,
            code => code,
        };
        if let Err(code) = self
            .caller
            .insist(COORDINATOR, (&request, 0), code_of)
            .await
        {
            (self.caller).violation(&format!("OffsetDelete failed: {}", error_name(code)));
        }
        self.states = vec![[self.latest()[0], 0]];
    }
}
