//! Lets the files of a running node go bad, and checks that the node repairs them on its own.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use storage::{LogId, Positions};
use types::{ByteCount, NodeId};

use super::broker::created_partition;
use super::cluster::Cluster;
use super::damage::{self, Segment, StoredBatch};
use super::fault::Fault;
use super::settings::SCRUBBER_PERIOD;
use super::start_damage::is_metadata_log;
use crate::rng::Rng;

/// The checker for damage that must disappear without an operator.
pub(crate) const REPAIR: &str = "repair";

/// The time that a healthy cluster has to find and repair damage.
pub(crate) const REPAIR_TIME_MAX: Duration = Duration::from_secs(30);

/// The size of a batch's fields from the base offset to the last offset delta. The checksum covers
/// only the last two.
const FRAMING_SIZE: u64 = 27;

impl Cluster {
    pub(super) fn decay(&self, node: NodeId, fault: Fault) {
        let mut rng = self.fork_rng();
        match fault {
            Fault::FlippedBits | Fault::BadSectors => self.damage_batches(node, fault, &mut rng),
            Fault::BadHeads => self.damage_heads(node, &mut rng),
            Fault::BadIndexes => self.damage_files(node, is_derived, &mut rng),
            // Nothing could replace the log of the only voter.
            Fault::BadMetadata if self.node(node).config().quorum_voters.len() < 3 => {}
            Fault::BadMetadata => self.damage_files(node, is_metadata_log, &mut rng),
            _ => unreachable!("{fault:?} has no effect"),
        }
    }

    /// Damages a few batches in any topics, provided that another node has them too.
    fn damage_batches(&self, node: NodeId, fault: Fault, rng: &mut Rng) {
        let segments = damage::segments(self.host(node), "logs");
        let batches = segments.iter().map(|it| self.replicated_batches(node, it));
        let by_segment: Vec<_> = batches.filter(|it| !it.is_empty()).collect();
        if by_segment.is_empty() {
            return;
        }
        self.context.has_damage.set(true);
        for _ in 0..rng.pick(&[1, 3, 8]) {
            let batches = &by_segment[rng.index(by_segment.len())];
            // Closing a segment and appending to it both touch its last block.
            let is_last = rng.percent(25);
            let any = rng.index(batches.len());
            let batch = &batches[if is_last { batches.len() - 1 } else { any }];
            let Range { start, end } = batch.bytes;
            let end = rng.pick(&[start + FRAMING_SIZE, end]);
            let position = if is_last {
                batch.bytes.end - 1
            } else {
                rng.between(start, end - 1)
            };
            self.trace_node(node, &format!("has a batch at {:?}", batch.bytes));
            self.damage_byte(node, fault, &batch.segment.path, position, rng);
            self.damaged_batches.borrow_mut().push(batch.clone());
        }
    }

    fn replicated_batches(&self, node: NodeId, segment: &Segment) -> Vec<StoredBatch> {
        let is_replicated = self.node(node).shards().is_some_and(|shards| {
            let image = shards[0].image();
            let partition = image.partition(segment.log.partition);
            partition.is_some_and(|it| it.isr().any(|other| other != node))
        });
        let Some(positions) = self.positions(node, segment.log).filter(|_| is_replicated) else {
            return Vec::new();
        };
        let content = self.host(node).content(&segment.path);
        let mut batches = record::Batches::new(&content);
        let next = || {
            let start = ByteCount::from(batches.position()).0;
            let batch = record::check_stored(batches.next()?.ok()?).ok()?;
            Some(StoredBatch {
                node,
                segment: segment.clone(),
                bytes: start..ByteCount::from(batches.position()).0,
                end: batch.end_offset(),
            })
        };
        let is_committed = |it: &StoredBatch| it.end <= positions.high_watermark;
        std::iter::from_fn(next).filter(is_committed).collect()
    }

    fn positions(&self, node: NodeId, log: LogId) -> Option<Positions> {
        let shards = self.node(node).shards()?;
        let partition = shards
            .iter()
            .find_map(|it| created_partition(it, log.partition))?;
        (partition.log().id() == log).then(|| partition.log().positions())
    }

    fn damage_files(&self, node: NodeId, is_wanted: fn(&Path) -> bool, rng: &mut Rng) {
        let mut files = self.host(node).files();
        files.retain(|(path, size)| *size > 0 && is_wanted(path));
        for _ in 0..files.len().min(8) {
            let path = &files[rng.index(files.len())].0;
            // Some files are mostly padding.
            let content = self.host(node).content(path);
            let last = content.iter().rposition(|&it| it != 0).unwrap_or(0);
            let position = rng.between(0, ByteCount::from(last).0);
            let fault = rng.pick(&[Fault::FlippedBits, Fault::BadSectors]);
            self.damage_byte(node, fault, path, position, rng);
        }
    }

    fn damage_byte(&self, node: NodeId, fault: Fault, path: &Path, position: u64, rng: &mut Rng) {
        let what = if fault == Fault::FlippedBits {
            let bit = rng.between(0, 7);
            self.host(node).flip_bits(path, position, 1 << bit);
            format!("bit {bit} flipped")
        } else {
            let size = rng.pick(&[1, 1, 4_096]);
            (self.host(node)).make_unreadable(path, position..position + size);
            format!("{size} unreadable bytes")
        };
        let path = path.display();
        self.trace_node(node, &format!("has {what} at {position} of {path}"));
    }

    /// Returns whether a batch that has gone bad is still without its repair.
    pub(crate) fn has_decay(&self) -> bool {
        let batches = self.damaged_batches.borrow();
        batches.iter().any(|it| self.needs_repair(it))
    }

    fn needs_repair(&self, batch: &StoredBatch) -> bool {
        let StoredBatch { node, segment, .. } = batch;
        let is_needed = match self.positions(*node, segment.log) {
            Some(positions) => positions.start < batch.end,
            None => self.node(*node).shards().is_none(),
        };
        is_needed && (self.host(*node)).is_damaged(&segment.path, batch.bytes.clone())
    }

    /// Describes a damaged batch on a node whose scrubber must find it during the run.
    pub(crate) fn unrepaired(&self) -> Option<String> {
        let is_unrepaired = |batch: &&StoredBatch| {
            let broker = self.node(batch.node);
            let scrubs = broker.is_started() && broker.config().scrubber_period == SCRUBBER_PERIOD;
            scrubs && self.needs_repair(batch)
        };
        let batches = self.damaged_batches.borrow();
        let batch = batches.iter().find(is_unrepaired)?;
        Some(format!(
            "{} {} does not repair bytes {:?} of {}",
            self.node_name,
            batch.node,
            batch.bytes,
            batch.segment.path.display()
        ))
    }
}

/// Returns whether a file describes the segments of a log.
fn is_derived(path: &Path) -> bool {
    let is_in_log = path.iter().nth(2).is_some_and(|it| it == "logs");
    is_in_log && (path.extension()).is_none_or(|it| it == "index" || it == "aborted")
}
