//! What an operator does to the tiered topic, and the checks of each action.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, NewTopic, Targets};
use types::NodeId;
use wire::messages::delete_records;

use super::ledger::{Checked, DELETIONS, RECORDS, fail};
use super::reader;
use super::run::Run;
use super::state::{LOCAL_SIZE, PARTITIONS, State, TOPIC};
use super::writer::Writer;

pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

const ENABLE: &str = "remote.storage.enable";

impl Run<'_> {
    pub(super) fn create_topic(&mut self) -> Checked {
        let (key, value) = self.state.plan.local_retention;
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: i32::try_from(PARTITIONS.len()).ok(),
            replication: None,
            configs: BTreeMap::from([
                (ENABLE.to_owned(), "true".to_owned()),
                ("remote.log.delete.on.disable".to_owned(), "true".to_owned()),
                (key.to_owned(), value.to_string()),
            ]),
        };
        let (mut caller, request) = (self.caller(), admin::create_topics(&[topic], TIMEOUT));
        let creating = caller.insist(&request, |state| state.id(0).is_some());
        self.finish("creating the topic", creating)
    }

    fn configure(&mut self, name: &str, value: Option<&str>) -> Checked {
        self.trace(&format!("{name} becomes {value:?}"));
        let change = ConfigChange {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        let request = admin::alter_configs(&ConfigResource::Topic(TOPIC.to_owned()), &[change]);
        let mut caller = self.caller();
        let is_set = |state: &State| state.config(name).as_deref() == value;
        self.finish("changing a config", caller.insist(&request, is_set))?;
        self.heal()
    }

    /// Deletes records up to an offset that may lie inside an object, a batch or a transaction.
    pub(super) fn delete_records(&mut self) -> Checked {
        let index = self.rng.pick(&PARTITIONS);
        let offset = reader::draw_offset(&mut self.caller(), index);
        self.delete_below(index, offset)
    }

    pub(super) fn delete_below(&mut self, index: i32, offset: i64) -> Checked {
        self.trace(&format!("partition {index} is trimmed to {offset}"));
        {
            let mut ledger = self.state.ledger.borrow_mut();
            let log = ledger.log(index);
            log.deletable = log.deletable.max(offset);
        }
        let request = delete_records::Request {
            topics: vec![delete_records::Topic {
                name: TOPIC.to_owned(),
                partitions: vec![delete_records::Partition {
                    partition_index: index,
                    offset,
                }],
            }],
            timeout_ms: 1_000,
        };
        let mut caller = self.caller();
        let succeeds = |it: delete_records::Response| it.topics[0].partitions[0].error_code == 0;
        self.finish("deleting records", async {
            while !caller.call_any(&request).await.is_some_and(succeeds) {
                caller.back_off().await;
            }
        })?;
        match self.state.tier(index) {
            Some(tier) if tier.start_or_zero().get() >= offset => Ok(()),
            tier => fail(DELETIONS, format!("{tier:?} is not trimmed to {offset}")),
        }
    }

    /// Lets any log start offset pass, and returns the limits that applied before.
    fn allow_deletions(&self) -> [i64; 2] {
        let mut ledger = self.state.ledger.borrow_mut();
        PARTITIONS.map(|it| std::mem::replace(&mut ledger.log(it).deletable, i64::MAX))
    }

    fn forbid_deletions(&self, before: [i64; 2]) {
        let mut ledger = self.state.ledger.borrow_mut();
        for (index, before) in PARTITIONS.into_iter().zip(before) {
            let log = ledger.log(index);
            log.deletable = before.max(log.start);
        }
    }

    /// Sets `retention.bytes` for a while, and checks that retention keeps that much, and little
    /// more.
    pub(super) fn limit_size(&mut self) -> Checked {
        self.settle()?;
        let (limit, before) = (self.rng.between(1, 3) * LOCAL_SIZE, self.allow_deletions());
        self.configure("retention.bytes", Some(&limit.to_string()))?;
        let is_small = |run: &Self, index| {
            let start = run.state.tier(index).map(|it| it.start_or_zero());
            let live = start.and_then(|it| run.state.reach(index, it).ok());
            let later = live.iter().flatten().skip(1);
            later.map(|it| it.entry.size.0).sum::<u64>() < limit
        };
        self.expect("retention keeps too much", |run| {
            PARTITIONS.into_iter().all(|it| is_small(run, it))
        })?;
        self.configure("retention.bytes", None)?;
        // A leader may still be about to commit what it has computed under the limit.
        self.wait(2_000, 2_000)?;
        self.settle()?;
        for (index, before) in PARTITIONS.into_iter().zip(before) {
            let start = self
                .state
                .tier(index)
                .expect("it is settled")
                .start_or_zero();
            let size = self.state.tiered_size(index, start)?;
            if start.get() > before && size.0 < limit {
                let what = format!("partition {index} keeps only {size} of {limit} bytes");
                return fail(DELETIONS, what);
            }
        }
        self.forbid_deletions(before);
        self.state.is_open.set(true);
        Ok(())
    }

    /// Disables tiering, which deletes the records that are only in the store, and enables it
    /// again.
    pub(super) fn toggle_tiering(&mut self) -> Checked {
        self.heal()?;
        let before = self.allow_deletions();
        self.begin_loss()?;
        self.configure(ENABLE, Some("false"))?;
        self.wait(0, 1_000)?;
        self.configure(ENABLE, Some("true"))?;
        // Until then, a follower's log may start above the tiered end.
        self.settle()?;
        self.forbid_deletions(before);
        self.end_loss()
    }

    /// Moves a partition to a new replica, which must recognize the retry of a tiered batch.
    pub(super) fn move_partition(&mut self) -> Checked {
        self.heal()?;
        let index = self.rng.pick(&PARTITIONS);
        let (old, mut writer) = (self.state.replicas(index), Writer::new(self.caller(), None));
        let new = self.ids().into_iter().find(|it| !old.contains(it));
        let new = new.expect("one node has no replica");
        let batch = self.finish("starting a producer", async {
            while writer.initialize().await.is_none() {
                writer.caller.back_off().await;
            }
            writer.build(index, None)
        })?;
        let mut send = |run: &Self| {
            run.finish("a write", async {
                loop {
                    if let Some(offset) = writer.send(&batch).await {
                        return offset;
                    }
                    writer.caller.back_off().await;
                }
            })
        };
        let offset = send(self)?;
        self.expect("a batch is not tiered", |run| {
            run.state.ledger.borrow_mut().log(index).uploaded_end() > offset
        })?;
        self.reassign(index, &[new])?;
        let again = send(self)?;
        if again != offset {
            return fail(
                RECORDS,
                format!("the batch at {offset} is repeated at {again}"),
            );
        }
        let other = self.rng.pick(&old);
        self.reassign(index, &[new, other])
    }

    fn reassign(&mut self, index: i32, nodes: &[i32]) -> Checked {
        self.trace(&format!("partition {index} moves to {nodes:?}"));
        let target = nodes.iter().copied().map(NodeId).collect();
        let targets = Targets::from([((TOPIC.to_owned(), index), Some(target))]);
        let (mut caller, request) = (self.caller(), admin::reassign(&targets, TIMEOUT));
        let has_begun = |state: &State| nodes.iter().all(|it| state.replicas(index).contains(it));
        self.finish("a reassignment", caller.insist(&request, has_begun))?;
        self.heal()
    }
}
