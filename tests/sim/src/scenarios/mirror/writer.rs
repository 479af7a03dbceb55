//! The work of the writers, some of which commit a group's offsets after their writes, and what they
//! tell the ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::admin::{self, Committed, NAMES_VERSION_MAX, PartitionKey};
use client::producer::TransactionProtocol;
use mirror::Side;
use record::{Compression, Header, NewRecord};
use types::{LeaderEpoch, Offset};
use wire::messages::{add_offsets_to_txn, txn_offset_commit};

use super::caller::{Caller, Sided};
use super::ledger::{Commit, Observation, Written};
use super::logs::NUMBER_HEADER;
use super::plan::{COMPACTED, RECREATED, TAKEN};
use crate::harness::caller::Route;
use crate::harness::link::pause;
pub(super) use crate::harness::writer::Kind;
use crate::harness::writer::{self, Destination, Leadership};

/// The number of keys that the source's producers use. Those of the target never repeat a key.
const KEYS: usize = 12;

pub(super) type Writer = writer::Writer<Sided>;

#[derive(Default)]
pub(super) struct Notes {
    /// Whether each batch is one record of 20 kB.
    pub(super) is_large: bool,
    group: Option<&'static str>,
    /// The last acknowledged offset in each partition that the target must get.
    pub(super) outputs: BTreeMap<PartitionKey, i64>,
}

impl Destination for Sided {
    type Notes = Notes;

    const V1_PERCENT: Option<u64> = Some(60);
    const IS_PATIENT: bool = true;

    fn leader_of(&self, key: &PartitionKey) -> Option<Leadership> {
        self.site(self.side).leadership(key)
    }
}

impl Writer {
    pub(super) fn new(caller: Caller, kind: Kind, group: Option<&'static str>) -> Self {
        let mut writer = Self::of_kind(caller, kind);
        writer.notes.group = group;
        writer
    }

    /// Works whenever its cluster is open, until its host is killed.
    pub(super) async fn run(mut self) {
        loop {
            self.caller.begin().await;
            if Box::pin(self.work()).await.is_none() || self.caller.rng.percent(10) {
                self.start_over();
            }
            self.caller.rest(self.caller.state.plan.idle_max_ms).await;
        }
    }

    async fn work(&mut self) -> Option<()> {
        self.prepare().await?;
        let state = self.caller.state.clone();
        let transaction = self.next_transaction();
        for _ in 0..self.caller.rng.between(1, 4) {
            let key = self.caller.pick(&self.caller.site().partitions())?;
            Box::pin(self.write(&key, transaction)).await?;
            if transaction.is_some() && self.caller.rng.percent(state.plan.linger_percent) {
                pause(&mut self.caller.rng, 0, 500).await;
            }
        }
        if let Some(group) = self.notes.group.filter(|_| !state.are_groups_stopped.get()) {
            Box::pin(self.commit_offset(group)).await?;
        }
        let Some(transaction) = transaction else {
            return Some(());
        };
        // A producer that vanishes leaves its transaction to its successor.
        self.caller.rng.percent(95).then_some(())?;
        let commits = self.caller.rng.percent(70);
        self.decide(transaction, commits).await
    }

    /// Ends a transaction, and tells the ledger.
    pub(super) async fn decide(&mut self, transaction: usize, commits: bool) -> Option<()> {
        self.caller.state.ledger.borrow_mut().may_commit[transaction] = commits;
        self.end(commits).await?;
        let mut ledger = self.caller.state.ledger.borrow_mut();
        ledger.committed.extend(commits.then_some(transaction));
        Some(())
    }

    /// Starts a new instance, which writes one batch and leaves its transaction open.
    pub(super) async fn write_first(&mut self, key: &PartitionKey) -> Option<()> {
        self.initialize().await?;
        let transaction = self.next_transaction();
        Box::pin(self.write(key, transaction)).await
    }

    pub(super) fn next_transaction(&self) -> Option<usize> {
        self.transactional_id()?;
        let may_commit = &mut self.caller.state.ledger.borrow_mut().may_commit;
        may_commit.push(false);
        Some(may_commit.len() - 1)
    }

    /// Writes one batch, and returns `None` unless it was acknowledged.
    pub(super) async fn write(
        &mut self,
        key: &PartitionKey,
        transaction: Option<usize>,
    ) -> Option<()> {
        if transaction.is_some() {
            self.add_partition(key).await?;
        }
        let (numbers, batch) = self.build(key, transaction);
        let acknowledged = self.produce(key, batch).await?;
        self.acknowledge(key, acknowledged.base_offset, numbers);
        if let Some(&offset) = self.notes.outputs.get(key).filter(|_| self.acks == 1) {
            let unreplicated = &mut self.caller.state.ledger.borrow_mut().unreplicated;
            unreplicated.insert((key.clone(), offset), Some(acknowledged.leadership));
        }
        Some(())
    }

    /// Returns the numbers of a few new records, and their batch.
    fn build(&mut self, key: &PartitionKey, transaction: Option<usize>) -> (Vec<usize>, Bytes) {
        let (side, rng) = (self.caller.state.side, &mut self.caller.rng);
        let count: u8 = if self.notes.is_large {
            1
        } else {
            rng.pick(&[1, 1, 1, 2, 5])
        };
        let compression = if self.notes.is_large {
            Compression::None
        } else {
            rng.pick(&[Compression::None, Compression::None, Compression::Lz4])
        };
        let mut builder = self.start_batch(key, count, compression);
        let rng = &mut self.caller.rng;
        if transaction.is_some() {
            builder = builder.transactional();
        }
        let written = &mut self.caller.state.ledger.borrow_mut().written;
        let numbers: Vec<usize> = (written.len()..).take(count.into()).collect();
        for &number in &numbers {
            written.push(Written { side, transaction });
            let record_key = match side {
                Side::Source => rng.index(KEYS),
                Side::Target => KEYS + number,
            };
            let is_tombstone = side == Side::Source && key.0 == COMPACTED && rng.percent(25);
            let words = if self.notes.is_large {
                2_500
            } else {
                rng.pick(&[1, 1, 10, 80])
            };
            let value = number.to_be_bytes().repeat(words);
            let record = NewRecord {
                timestamp: runtime::wall_clock(),
                key: Some(&record_key.to_be_bytes()),
                value: (!is_tombstone).then_some(&value),
                headers: &[Header {
                    key: NUMBER_HEADER,
                    value: Some(&value[..size_of::<usize>()]),
                }],
            };
            builder.push(&record).expect("a few records fit in a batch");
        }
        (numbers, builder.build().expect("the batch has records"))
    }

    fn acknowledge(&mut self, key: &PartitionKey, base_offset: i64, numbers: Vec<usize>) {
        let state = &self.caller.state;
        state.ledger.borrow_mut().batches += 1;
        for (offset, number) in (base_offset..).zip(numbers) {
            if self.caller.state.side == Side::Target {
                let log = state.target.log(key);
                let log = log.expect("a topic that accepts records is never deleted");
                state.observe(Observation::Acknowledged(log, offset, number));
            } else if key.0 != RECREATED && key.0 != TAKEN {
                self.notes.outputs.insert(key.clone(), offset);
                if self.acks == -1 {
                    let mut ledger = state.ledger.borrow_mut();
                    ledger.replicated.insert((key.clone(), offset), number);
                }
            }
        }
    }

    /// Commits an offset near the end of a partition. Some offsets go back, and some lie beyond it.
    pub(super) async fn commit_offset(&mut self, group: &'static str) -> Option<()> {
        let key = self.caller.pick(&self.caller.site().partitions())?;
        self.commit_offset_in(group, key).await
    }

    pub(super) async fn commit_offset_in(
        &mut self,
        group: &'static str,
        key: PartitionKey,
    ) -> Option<()> {
        let site = self.caller.site();
        let (log, (_, leader_epoch)) = (site.log(&key)?, site.leadership(&key)?);
        let distance = self.caller.rng.pick(&[0, 0, 0, 0, 0, -1, -1, -2, -20, 3]);
        let committed = {
            let mut ledger = self.caller.state.ledger.borrow_mut();
            let offset = Offset::new(ledger.bounds(log).high_watermark + distance);
            let offset = offset.unwrap_or(Offset::ZERO);
            ledger.commits.push(Commit {
                side: self.caller.state.side,
                group,
                log,
                offset: offset.get(),
                outputs: self.notes.outputs.clone(),
            });
            Committed {
                offset,
                leader_epoch: LeaderEpoch::new(leader_epoch),
                metadata: (ledger.commits.len() - 1).to_string(),
            }
        };
        if self.transactional_id().is_some() {
            return self.commit_in_transaction(group, key, committed).await;
        }
        let request = admin::commit_offsets(group, &BTreeMap::from([(key, committed)]));
        let call = (&request, NAMES_VERSION_MAX);
        let committed = self
            .caller
            .call_route(Route::Group(group.to_owned()), call, |it| {
                it.topics[0].partitions[0].error_code == 0
            });
        committed.await.map(drop)
    }

    async fn commit_in_transaction(
        &mut self,
        group: &str,
        (name, partition_index): PartitionKey,
        committed: Committed,
    ) -> Option<()> {
        let (id, (producer_id, producer_epoch)) = (self.transactional_id()?, self.identity()?);
        if self.protocol() == TransactionProtocol::V1 {
            let request = add_offsets_to_txn::Request {
                transactional_id: id.to_owned(),
                producer_id,
                producer_epoch,
                group_id: group.to_owned(),
            };
            self.call_coordinator(&request, 3, |it| it.error_code == 0)
                .await?;
        }
        let request = txn_offset_commit::Request {
            transactional_id: id.to_owned(),
            group_id: group.to_owned(),
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: -1,
            member_id: String::new(),
            group_instance_id: None,
            topics: vec![txn_offset_commit::Topic {
                name,
                partitions: vec![txn_offset_commit::Partition {
                    partition_index,
                    committed_offset: committed.offset.get(),
                    committed_leader_epoch: committed.leader_epoch.map_or(-1, LeaderEpoch::get),
                    committed_metadata: Some(committed.metadata),
                }],
                ..Default::default()
            }],
        };
        let call = (&request, self.protocol().end_version_max());
        let sent = self
            .caller
            .call_route(Route::Group(group.to_owned()), call, |it| {
                it.topics[0].partitions[0].error_code == 0
            });
        sent.await.map(drop)
    }
}
