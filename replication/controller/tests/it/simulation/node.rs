//! A simulated broker with its disk, its logs and its process.

use std::collections::{BTreeMap, BTreeSet};

use controller::Image;
use controller::image::{BrokerEpoch, DirectoryId, Partition, Run};
use controller::request::{IsrProposal, LogCondition, Registration, ReportedLogs};
use rng::Rng;
use types::{Incarnation, NodeId, TopicPartition};

#[derive(Clone)]
pub(crate) struct Disk {
    pub(crate) directory: DirectoryId,
    pub(crate) generation: u32,
    pub(crate) logs: BTreeMap<Incarnation, Log>,
    /// Logs that have lost records, until the loss is reported to the controller.
    pub(crate) lost: BTreeSet<Incarnation>,
}

impl Disk {
    pub(crate) fn blank(number: u64) -> Self {
        let mut directory = [0; 16];
        directory[..8].copy_from_slice(&number.to_le_bytes());
        Self {
            directory: DirectoryId(directory),
            generation: 0,
            logs: BTreeMap::new(),
            lost: BTreeSet::new(),
        }
    }
}

/// A leader's state for one partition.
pub(crate) struct LeaderState {
    pub(crate) epoch: i32,
    /// The length of the log when the epoch began.
    pub(crate) start: usize,
    /// The durable end that each follower reported in this epoch, with its broker epoch. The key is
    /// the incarnation, because a replica that is assigned to a broker again has a new log.
    pub(crate) ends: BTreeMap<Incarnation, (BrokerEpoch, usize)>,
    /// The last proposal, whose outcome may be unknown.
    pub(crate) proposal: Option<IsrProposal>,
}

pub(crate) struct Process {
    /// The sequence number of this start, across all brokers.
    pub(crate) start: u64,
    pub(crate) run: Run,
    /// The broker epoch to replace, as returned by the controller.
    pub(crate) replaces: Option<BrokerEpoch>,
    pub(crate) epoch: Option<BrokerEpoch>,
    /// The process's copy of the committed metadata, which may be stale.
    view: Image,
    pub(crate) leading: BTreeMap<TopicPartition, LeaderState>,
    pub(crate) is_stopping: bool,
}

impl Process {
    pub(crate) fn catch_up(&mut self, image: &Image) {
        self.view = image.clone();
    }

    pub(crate) fn revision(&self) -> u64 {
        self.view.revision()
    }
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) rack: Option<String>,
    pub(crate) disk: Disk,
    /// A disk that was replaced, and may be put back.
    pub(crate) spare_disk: Option<Disk>,
    pub(crate) process: Option<Process>,
}

impl Node {
    pub(crate) fn start(&mut self, start: u64) {
        self.disk.generation += 1;
        let mut id = [7; 16];
        id[..8].copy_from_slice(&start.to_le_bytes());
        self.process = Some(Process {
            start,
            run: Run {
                generation: self.disk.generation,
                id,
            },
            replaces: None,
            epoch: None,
            view: Image::empty(),
            leading: BTreeMap::new(),
            is_stopping: false,
        });
    }

    pub(crate) fn registration(&self, process: &Process, is_fenced: bool) -> Registration {
        let lost = self.disk.lost.iter().map(|&log| (log, LogCondition::Lost));
        // Every fourth run reports nothing, as release 0.8.0 does, which lowers the default minimum ISR.
        let mut defaults = controller::image::Configs::new();
        if !process.run.generation.is_multiple_of(4) {
            defaults.insert("log.retention.ms".to_owned(), self.id.to_string());
        }
        Registration {
            replaces: process.replaces,
            rack: self.rack.clone(),
            directories: vec![self.disk.directory],
            logs: ReportedLogs {
                listed: lost.collect(),
                others: LogCondition::Intact,
            },
            defaults,
            is_fenced,
            ..Registration::new(self.id, process.run)
        }
    }

    /// Returns the process's metadata, once that includes its own registration.
    pub(crate) fn view(&self) -> Option<&Image> {
        let process = self.process.as_ref()?;
        let known = process.view.broker(self.id)?;
        (Some(known.epoch) == process.epoch).then_some(&process.view)
    }

    /// Returns a partition and the incarnation of its log if this broker leads it according to its
    /// own metadata.
    pub(crate) fn led(&self, id: TopicPartition) -> Option<(&Partition, Incarnation)> {
        let partition = self.view()?.partition(id)?;
        let incarnation = partition.replica(self.id)?.incarnation;
        (partition.leader == Some(self.id)).then_some((partition, incarnation))
    }

    /// Returns the broker epoch of the running process, if it has registered.
    pub(crate) fn epoch(&self) -> Option<BrokerEpoch> {
        self.process.as_ref()?.epoch
    }
}

/// A record, consisting of its leader epoch and a unique number.
pub(crate) type LogRecord = (i32, u64);

#[derive(Clone, Default)]
pub(crate) struct Log {
    pub(crate) records: Vec<LogRecord>,
    /// The number of records that survive a power failure.
    pub(crate) durable: usize,
    /// The number of durable records that are known to be committed.
    pub(crate) high_watermark: usize,
}

impl Log {
    pub(crate) fn sync(&mut self) {
        self.durable = self.records.len();
    }

    /// Drops a random suffix of the unsynced records. The remaining ones become durable.
    pub(crate) fn lose_power(&mut self, rng: &mut Rng) {
        let unsynced = self.records.len() - self.durable;
        let kept = self.durable + rng.below(unsynced + 1);
        self.records.truncate(kept);
        self.sync();
    }

    /// Drops a random suffix of the log, which may include durable records.
    pub(crate) fn corrupt(&mut self, rng: &mut Rng) {
        let kept = rng.below(self.records.len() + 1);
        self.records.truncate(kept);
        self.high_watermark = self.high_watermark.min(kept);
        self.sync();
    }

    /// Truncates the log where its epochs diverge from the leader's. Returns the first truncated
    /// record that was known to be committed, if any.
    pub(crate) fn truncate_to_match(&mut self, leader: &[LogRecord]) -> Option<LogRecord> {
        let mut length = self.records.len().min(leader.len());
        while length > 0 && self.records[length - 1].0 != leader[length - 1].0 {
            length -= 1;
        }
        let truncated = self.records.get(length..self.high_watermark);
        let truncated = truncated.and_then(|truncated| truncated.first().copied());
        self.records.truncate(length);
        self.durable = self.durable.min(length);
        self.high_watermark = self.high_watermark.min(length);
        truncated
    }

    /// Copies up to `count` records from the leader.
    pub(crate) fn copy_from(&mut self, leader: &Self, count: usize) {
        let more = leader.records[self.records.len()..].iter().take(count);
        self.records.extend(more);
        let known = leader.high_watermark.min(self.durable);
        self.high_watermark = self.high_watermark.max(known);
    }
}
