//! An operator's actions on the tiered topic, and the checks of each action.

use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, NewTopic, Targets};
use runtime::sim::Crash;
use types::{NodeId, Offset};
use wire::messages::delete_records;

use super::ledger::{DELETIONS, RECORDS};
use super::reader;
use super::run::Run;
use super::state::{LOCAL_SIZE, PARTITIONS, State, TOPIC};
use super::writer::Writer;
use crate::checkers::{Checked, fail};
use crate::harness::bucket::Outage;
use crate::harness::driver::Driver;

pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) const ENABLE: &str = "remote.storage.enable";

impl Run {
    pub(super) fn create_topic(&mut self) -> Checked {
        let (key, value) = self.state.plan.local_retention;
        let value = value.to_string();
        let configs = [
            (ENABLE, "true"),
            ("remote.log.delete.on.disable", "true"),
            // Retention examines the log all the time, but no run is long enough for it to delete.
            ("retention.ms", "86400000"),
            (key, value.as_str()),
        ];
        self.create(TOPIC, PARTITIONS.len(), &configs)
    }

    pub(super) fn create(
        &mut self,
        name: &str,
        partitions: usize,
        configs: &[(&str, &str)],
    ) -> Checked {
        let own = |&(key, value): &(&str, &str)| (key.to_owned(), value.to_owned());
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: i32::try_from(partitions).ok(),
            replication: None,
            configs: configs.iter().map(own).collect(),
        };
        let (mut caller, request) = (self.caller(), admin::create_topics(&[topic], TIMEOUT));
        let exists = |state: &State| state.image.borrow().topic_named(name).is_some();
        self.finish("creating a topic", caller.insist(&request, exists))
    }

    fn configure(&mut self, name: &str, value: Option<&str>) -> Checked {
        self.set_config(name, value)?;
        self.heal()
    }

    fn set_config(&mut self, name: &str, value: Option<&str>) -> Checked {
        self.cluster.trace(&format!("{name} becomes {value:?}"));
        let change = ConfigChange {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        let request = admin::alter_configs(&ConfigResource::Topic(TOPIC.to_owned()), &[change]);
        let mut caller = self.caller();
        let is_set = |state: &State| state.config(name).as_deref() == value;
        self.finish("changing a config", caller.insist(&request, is_set))
    }

    pub(super) fn delete_all_records(&mut self, index: i32) -> Checked {
        let end = self.state.ledger.borrow_mut().log(index).end();
        self.delete_below(index, end)
    }

    /// Deletes records up to an offset that may lie inside an object, a batch or a transaction.
    pub(super) fn delete_records(&mut self) -> Checked {
        let index = self.rng.pick(&PARTITIONS);
        let offset = reader::draw_offset(&mut self.caller(), index);
        self.delete_below(index, offset)
    }

    pub(super) fn delete_below(&mut self, index: i32, offset: i64) -> Checked {
        self.cluster
            .trace(&format!("partition {index} is trimmed to {offset}"));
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

    /// Disables tiering, which deletes no local record, and enables it again.
    pub(super) fn toggle_tiering(&mut self) -> Checked {
        self.heal()?;
        // Without local retention, the replicas' logs start where they do now.
        let (key, value) = self.state.plan.local_retention;
        self.configure(key, None)?;
        self.wait(500, 1_000)?;
        let index = self.rng.pick(&PARTITIONS);
        let old = self.state.replicas(index);
        let new = self.cluster.ids().into_iter().find(|it| !old.contains(it));
        let new = new.filter(|_| self.rng.percent(70));
        if let Some(new) = new {
            // Its log starts at the tiered end.
            self.reassign(index, &[old[0], new])?;
        }
        for index in PARTITIONS {
            let highest = self
                .local_starts(&self.cluster.ids(), index)
                .into_iter()
                .max();
            let mut ledger = self.state.ledger.borrow_mut();
            let log = ledger.log(index);
            log.start = log.start.max(highest.map_or(0, Offset::get));
            log.deletable = log.deletable.max(log.start);
        }
        match new.filter(|_| self.rng.percent(40)) {
            Some(new) => self.toggle_without(new, index)?,
            None => self.toggle_with_elections(index)?,
        }
        self.configure(key, Some(&value.to_string()))?;
        self.settle()?;
        self.state.is_open.set(true);
        Ok(())
    }

    /// Checks that the leader keeps its records, and that elections lose only those that a replica
    /// lacks.
    fn toggle_with_elections(&mut self, index: i32) -> Checked {
        let starts = |run: &Self| PARTITIONS.map(|it| run.local_starts(&run.cluster.ids(), it));
        let of_leader = |run: &Self| {
            let (leader, epoch) = run.state.leadership(index)?;
            Some((epoch, run.local_starts(&[leader], index)))
        };
        let before = of_leader(self);
        self.configure(ENABLE, Some("false"))?;
        self.wait(0, 500)?;
        if let Some((before, after)) = before.zip(of_leader(self))
            && before.0 == after.0
            && before.1 != after.1
        {
            let what = format!("the leader's log starts at {before:?} and then at {after:?}");
            return fail(DELETIONS, what);
        }
        for _ in 0..self.rng.between(0, 2) {
            self.restart_leader(index)?;
        }
        let after = starts(self);
        let allowed = PARTITIONS.map(|it| self.state.ledger.borrow_mut().log(it).start);
        let is_allowed = |(own, most): (&Vec<Offset>, i64)| own.iter().all(|it| it.get() <= most);
        if !after.iter().zip(allowed).all(is_allowed) {
            let what = format!("logs start at {after:?}, above {allowed:?}");
            return fail(DELETIONS, what);
        }
        self.configure(ENABLE, Some("true"))
    }

    /// Lets a replica miss the time without a tier, and elects it before the new tier has reached
    /// the start of its log.
    fn toggle_without(&mut self, absent: NodeId, index: i32) -> Checked {
        self.cluster
            .trace(&format!("node {absent} is absent, and the store fails"));
        self.cluster.crash(absent, Crash::Process);
        let (node, hangs) = (None, false);
        self.state.bucket.outage.set(Some(Outage { node, hangs }));
        self.wait(1_000, 1_500)?;
        self.set_config(ENABLE, Some("false"))?;
        self.wait(0, 300)?;
        self.set_config(ENABLE, Some("true"))?;
        self.wait(300, 600)?;
        self.restart_leader(index)?;
        self.state.bucket.outage.set(None);
        Ok(())
    }

    /// Moves a partition to a new replica, which must recognize the retry of a tiered batch.
    pub(super) fn move_partition(&mut self) -> Checked {
        self.heal()?;
        let index = self.rng.pick(&PARTITIONS);
        let (old, mut writer) = (self.state.replicas(index), Writer::new(self.caller(), None));
        let new = self.cluster.ids().into_iter().find(|it| !old.contains(it));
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

    fn reassign(&mut self, index: i32, nodes: &[NodeId]) -> Checked {
        self.cluster
            .trace(&format!("partition {index} moves to {nodes:?}"));
        let target = nodes.to_vec();
        let targets = Targets::from([((TOPIC.to_owned(), index), Some(target))]);
        let (mut caller, request) = (self.caller(), admin::reassign(&targets, TIMEOUT));
        let has_begun = |state: &State| nodes.iter().all(|it| state.replicas(index).contains(it));
        self.finish("a reassignment", caller.insist(&request, has_begun))?;
        self.heal()
    }
}
