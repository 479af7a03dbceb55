//! A simulated broker with its disk, its logs and its process.

use std::collections::{BTreeMap, BTreeSet};

use controller::Image;
use controller::image::{BrokerEpoch, DirectoryId, Partition, Run};
use controller::request::{FoundLogs, IsrProposal, LogCondition, Registration};
use types::{Incarnation, NodeId, TopicPartition};

use crate::simulation::log::Log;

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
pub(crate) struct Leading {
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
    pub(crate) leading: BTreeMap<TopicPartition, Leading>,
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
    pub(crate) shelf: Option<Disk>,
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
        Registration {
            replaces: process.replaces,
            rack: self.rack.clone(),
            directories: vec![self.disk.directory],
            logs: FoundLogs {
                listed: lost.collect(),
                others: LogCondition::Intact,
            },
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
