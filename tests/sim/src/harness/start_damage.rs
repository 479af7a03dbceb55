//! Damages the files that only a start reads: journals, `ends` and the metadata log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{Crash, NodeHandle};
use types::{BLOCK_SIZE, ByteCount, NodeId};

use super::cluster::Cluster;
use super::damage;
use super::settings::{FIRST_DIRECTORY, METADATA_LOG, METADATA_TAIL};
use crate::rng::Rng;

/// A part of the error of a node that lacks the evidence for a rebuild.
pub(crate) const REFUSAL: &str = "may have the only copy";

/// A node that has a quorum is ready or has exited after this time.
const VERDICT_TIME_MAX: Duration = Duration::from_secs(25);

const FLIPPED_BIT: u8 = 0x10;

/// The header of a chunk in a journal file (docs/formats/journal.md).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
    pub(crate) length: u64,
    generation: u64,
    pub(crate) counter: u64,
    pub(crate) durable_through: u64,
}

impl Cluster {
    /// Makes one copy unreadable of everything that has two, which must cost the next start nothing.
    pub(crate) fn damage_heads(&self, node: NodeId, rng: &mut Rng) {
        let host = self.host(node);
        for (path, size) in host.files() {
            let first = path.with_extension("");
            if path.extension().is_some_and(|it| it == "copy")
                && self.node(node).is_ready()
                && host.files().iter().any(|it| it.0 == first)
                && [&first, &path]
                    .iter()
                    .all(|it| !host.is_damaged(it, 0..size))
            {
                let copy = if rng.percent(70) { &first } else { &path };
                self.spoil(node, copy, 0);
            }
            let is_note = path.to_string_lossy().contains("/kept-");
            let has_head =
                (is_journal(&path) || is_note || path.ends_with("ends")) && size >= 2 * BLOCK_SIZE;
            if has_head && !host.is_damaged(&path, 0..size) {
                self.spoil(node, &path, rng.between(0, 2 * BLOCK_SIZE - 1));
            }
        }
    }

    /// Restarts a node before it has noticed the damage in its metadata log, and leaves it down.
    /// Sometimes its operator then replaces the log as well.
    pub(super) fn reread_metadata(&self, node: NodeId) {
        self.crash(node, Crash::Process);
        let is_emptied = self.fork_rng().percent(30);
        self.start(node);
        if let Err(error) = self.node(node).wait_ready() {
            (self.context).unexpected(format!(
                "node {node} does not replace its metadata log: {error}"
            ));
        }
        self.crash(node, Crash::Process);
        if is_emptied {
            self.empty_metadata(node);
        }
    }

    /// Empties the metadata folder of a node that is down, as docs/recovery.md says.
    pub(crate) fn empty_metadata(&self, node: NodeId) {
        self.trace_node(node, "has its metadata folder emptied");
        for (path, _) in self.host(node).files() {
            if path.parent() == Path::new(METADATA_LOG).parent() {
                damage::delete(self.host(node), &path);
            }
        }
    }

    /// Makes the head of a crashed node's metadata log unreadable, and removes any copy of it.
    pub(crate) fn spoil_metadata_head(&self, node: NodeId) {
        damage::delete(self.host(node), Path::new(METADATA_TAIL));
        self.spoil(node, Path::new(METADATA_LOG), 0);
    }

    /// Makes a chunk unreadable that the next start of a crashed node needs.
    pub(crate) fn spoil_newest_chunk(&self, node: NodeId) {
        let newest = chunks(self.host(node))
            .into_iter()
            .max_by_key(|it| it.counter);
        let chunk = newest.expect("the node has written a chunk");
        self.spoil(node, &chunk.path, chunk.position);
    }

    /// Kills nodes, damages them, and starts them. Each must rebuild itself or refuse to start. The
    /// damage then passes, so that a refusal loses nothing. Returns the nodes, which are down.
    pub(super) fn start_damaged(&self, node: NodeId, companions: &[NodeId]) -> Vec<NodeId> {
        let mut rng = self.fork_rng();
        let victims = [&[node], companions].concat();
        let has_healthy_peers = companions.is_empty() && self.is_healthy();
        self.is_rebuilding.set(true);
        let mut flipped = Vec::new();
        for &victim in &victims {
            self.crash(victim, Crash::Process);
            flipped.push(self.damage_for_start(victim, &mut rng));
        }
        for &victim in &victims {
            self.start(victim);
        }
        if rng.percent(50) {
            self.interrupt_start(node, &mut rng);
        }
        let all_decided = || victims.iter().all(|&it| self.has_decided(it));
        let _without_quorum = self.simulation.run_until(VERDICT_TIME_MAX, all_decided);
        for (&victim, flipped) in victims.iter().zip(flipped) {
            self.judge_start(victim, has_healthy_peers);
            self.crash(victim, Crash::Process);
            let host = self.host(victim);
            if let Some((path, at)) = flipped
                && host.is_damaged(&path, at..at + 1)
            {
                host.flip_bits(&path, at, FLIPPED_BIT);
            }
            host.restore_disk(&host.copy_disk());
        }
        victims
    }

    /// Returns the place of the damage if it is a flipped bit.
    fn damage_for_start(&self, node: NodeId, rng: &mut Rng) -> Option<(PathBuf, u64)> {
        let chunks = chunks(self.host(node));
        if chunks.is_empty() || rng.percent(35) {
            let is_wanted =
                rng.pick::<fn(&Path) -> bool>(&[is_metadata_log, is_metadata_log, is_journal]);
            for (path, size) in self.host(node).files() {
                if size > 0 && is_wanted(&path) {
                    self.spoil(node, &path, rng.between(0, size - 1));
                }
            }
            return None;
        }
        let chunk = &chunks[rng.index(chunks.len())];
        let position = chunk.position + rng.between(0, chunk.length - 1);
        // A flipped bit in the last chunk cannot be told from a write that the crash has torn.
        let proves_sync = |it: &Chunk| it.path == chunk.path && it.durable_through >= chunk.counter;
        if !chunks.iter().any(proves_sync) || rng.percent(50) {
            self.spoil(node, &chunk.path, position);
            return None;
        }
        self.trace_node(
            node,
            &format!("has a flipped bit at {position} of {chunk:?}"),
        );
        self.host(node)
            .flip_bits(&chunk.path, position, FLIPPED_BIT);
        Some((chunk.path.clone(), position))
    }

    pub(crate) fn spoil(&self, node: NodeId, path: &Path, position: u64) {
        self.trace_node(
            node,
            &format!("has a bad sector at {position} of {}", path.display()),
        );
        self.host(node)
            .make_unreadable(path, position..position + 1);
    }

    /// Crashes a starting node after a random number of disk operations, and starts it again.
    fn interrupt_start(&self, node: NodeId, rng: &mut Rng) {
        let host = self.host(node);
        let last = host.disk_operations() + rng.between(10, 250);
        let is_due = || host.disk_operations() >= last || self.has_decided(node);
        let _waits = self.simulation.run_until(Duration::from_secs(3), is_due);
        self.crash(node, rng.pick(&[Crash::Process, Crash::Power]));
        self.start(node);
    }

    fn has_decided(&self, node: NodeId) -> bool {
        self.node(node).is_ready() || !self.host(node).is_running()
    }

    fn judge_start(&self, node: NodeId, has_healthy_peers: bool) {
        let Some(failure) = self.node(node).failure() else {
            return;
        };
        self.trace_node(node, &format!("has exited: {failure}"));
        let is_replaceable = if failure.contains(METADATA_LOG) {
            self.has_spare_voter(node)
        } else {
            self.is_dispensable(node)
        };
        if (has_healthy_peers && is_replaceable) || !failure.contains(REFUSAL) {
            (self.context).unexpected(format!("node {node} does not rebuild itself: {failure}"));
        }
    }

    /// Returns whether the other nodes are ready, and have a majority of the votes without this one.
    fn has_spare_voter(&self, node: NodeId) -> bool {
        let sees_three = |other| {
            let controller = self.node(other).controller();
            controller.is_some_and(|it| it.status().voters.len() >= 3)
        };
        self.node(node).config().quorum_voters.len() >= 3
            && self.others(node).into_iter().all(sees_three)
    }

    /// Returns whether every partition has an in-sync replica on another node that is ready.
    fn is_dispensable(&self, node: NodeId) -> bool {
        let is_other = |it| it != node && self.node(it).shards().is_some();
        self.shards().first().is_some_and(|shard| {
            let image = shard.image();
            let mut partitions = image.topics().flat_map(|it| &it.partitions);
            partitions.all(|it| it.isr().any(is_other))
        })
    }
}

/// Lists the chunks in a node's journals that the latest run with any has written.
pub(crate) fn chunks(host: &NodeHandle) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    for (path, size) in host.files().into_iter().filter(|it| is_journal(&it.0)) {
        let content = host.content(&path);
        for (index, header) in content.as_chunks::<64>().0.iter().enumerate() {
            if header.starts_with(b"rrch") && content.get(64..80) == Some(&header[16..32]) {
                let position = ByteCount::from(64 * index).0;
                chunks.push(Chunk {
                    path: path.clone(),
                    position,
                    length: number(&header[4..8]).clamp(1, size - position),
                    generation: number(&header[8..12]),
                    counter: number(&header[32..40]),
                    durable_through: number(&header[48..56]),
                });
            }
        }
    }
    let latest = chunks.iter().map(|it| it.generation).max();
    chunks.retain(|it| Some(it.generation) == latest);
    chunks
}

pub(crate) fn is_metadata_log(path: &Path) -> bool {
    path.starts_with(Path::new(FIRST_DIRECTORY).join("metadata")) && !path.ends_with("reserve")
}

fn is_journal(path: &Path) -> bool {
    let name = path.iter().nth(3).and_then(|it| it.to_str());
    name.is_some_and(|it| it.starts_with("journal-"))
}

fn number(little_endian: &[u8]) -> u64 {
    let digits = little_endian.iter().rev();
    digits.fold(0, |number, &byte| (number << 8) | u64::from(byte))
}
