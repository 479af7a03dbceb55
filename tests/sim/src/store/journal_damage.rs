//! Damages the newest writes of a journal after a power failure, or removes the journal or its newest
//! file. A journal at rest, also after a clean stop, is cut or damaged. Only after a pause or
//! a clean stop does that include its last write.
//!
//! A replay may take a damaged last write for a torn one. But it must find every record that was durable
//! before that write, or else report the damage. The disk is restored afterwards, so that the run can
//! continue.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use runtime::sim::{Crash, DiskImage, DiskPlan, NodeHandle, Simulation};
use runtime::{File, Mesh, OpenMode};
use storage::Error;
use types::{ByteCount, Offset, ShardId};

use super::head_damage::{HEAD_SIZE, newest_head, number};
use super::stores;
use crate::harness::start_damage::{Chunk, chunks};
use crate::rng::Rng;

const CHUNK_HEADER_SIZE: u64 = 64;

/// What happens to the newest file of a journal.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Removed,
    Emptied,
    Zeroed,
    /// The file keeps at most this many bytes.
    Cut(u64),
}

impl Loss {
    async fn apply(self, folder: &Path) -> io::Result<()> {
        let Some((path, _)) = newest_head(folder).await? else {
            return Ok(());
        };
        let size = match self {
            Self::Removed => return runtime::remove_file(&path).await,
            Self::Cut(size) => {
                let file = File::open(&path, OpenMode::Existing).await?;
                let size = size.min(file.size().await?);
                file.set_len(size).await?;
                return file.close().await;
            }
            Self::Emptied => 0,
            Self::Zeroed => File::open(&path, OpenMode::Existing).await?.size().await?,
        };
        let zeros = vec![0; ByteCount(size).as_usize()];
        runtime::write_file_durably(&path, &zeros).await
    }
}

pub(super) struct JournalDamage {
    folder: PathBuf,
    /// The chunks that stay intact, and the ends of the logs that were durable without any others.
    spared: Vec<Chunk>,
    durable: BTreeMap<u64, Offset>,
}

impl JournalDamage {
    /// Plans damage to what a shard writes from now on. No log may be truncated after this.
    pub(super) fn plan(node: &NodeHandle, shard: ShardId, durable: BTreeMap<u64, Offset>) -> Self {
        Self {
            folder: Path::new(stores::DIRECTORY).join(format!("shard-{shard}")),
            spared: chunks(node),
            durable,
        }
    }

    /// Damages the disk of a node that is down, and replays it. Returns what has happened, as an error if
    /// it is a violation.
    pub(super) fn check(
        &self,
        simulation: &Simulation,
        node: &NodeHandle,
        rng: &mut Rng,
    ) -> Result<String, String> {
        node.set_disk(DiskPlan::default());
        let intact = node.copy_disk();
        let mut newer = chunks(node);
        newer.retain(|it| it.path.starts_with(&self.folder) && !self.spared.contains(it));
        let damage = if newer.is_empty() || rng.percent(25) {
            self.remove(node, intact.clone(), rng)
        } else {
            let any = rng.index(newer.len());
            let chunk = &newer[rng.pick(&[0, any])];
            let position = chunk.position + rng.between(0, chunk.length - 1);
            node.flip_bits(&chunk.path, position, 1 << rng.between(0, 7));
            format!("a flipped bit at {position} of {chunk:?}")
        };
        let logs = self.durable.last_key_value().map_or(0, |it| it.0 + 1);
        let replayed = replay(simulation, node, logs, None);
        node.restore_disk(&intact);
        let first = self.judge(&damage, replayed)?;

        let kind = rng
            .clone()
            .pick(&[Loss::Removed, Loss::Emptied, Loss::Zeroed]);
        let replayed = replay(simulation, node, logs, Some((kind, self.folder.clone())));
        node.restore_disk(&intact);
        let damage = format!(
            "the loss of the newest file in {} ({kind:?})",
            self.folder.display()
        );
        let second = self.judge(&damage, replayed)?;
        Ok(format!("{first}, and {second}"))
    }

    /// Like [`Self::check`], for a journal whose chunks were all durable when the damage was
    /// planned. With `is_proven`, every chunk must be known as synced. The disk is not restored.
    pub(super) fn check_at_rest(
        &self,
        simulation: &Simulation,
        node: &NodeHandle,
        is_proven: bool,
        rng: &mut Rng,
    ) -> Result<String, String> {
        let intact = node.copy_disk();
        let mut own = heads(node);
        own.retain(|it| it.path.starts_with(&self.folder));
        let head = own.iter().max_by_key(|it| it.counter);
        let head = head.expect("the journal has a head");
        let mut newest = chunks(node);
        newest.retain(|it| it.path == head.path && it.counter > head.counter);

        let logs = self.durable.last_key_value().map_or(0, |it| it.0 + 1);
        let ends = replay(simulation, node, logs, None);
        let ends = ends.map_err(|error| format!("an intact journal is refused: {error}"))?;
        let mut outcomes = vec![self.judge("no damage", Ok(ends))?];

        // Only a later chunk tells a flipped bit from a torn write.
        let synced = newest.last().map_or(0, |it| it.durable_through);
        let synced = if is_proven { u64::MAX } else { synced };
        let count = newest.iter().filter(|it| it.counter <= synced).count();
        if count > 0 {
            let any = rng.index(count);
            let chunk = &newest[rng.pick(&[0, any, count.saturating_sub(2), count - 1])];
            let position = chunk.position + rng.between(0, chunk.length - 1);
            node.restore_disk(&intact);
            node.flip_bits(&chunk.path, position, 1 << rng.between(0, 7));
            let damage = format!("a flipped bit at {position} of {chunk:?}");
            outcomes.push(self.judge(&damage, replay(simulation, node, logs, None))?);
        }
        for size in cuts(&newest, rng) {
            node.restore_disk(&intact);
            let cut = Some((Loss::Cut(size), self.folder.clone()));
            let damage = format!("a cut at {size} of {}", head.path.display());
            outcomes.push(self.judge(&damage, replay(simulation, node, logs, cut))?);
        }
        Ok(outcomes.join(", and "))
    }

    fn judge(
        &self,
        damage: &str,
        replayed: Result<Vec<Option<Offset>>, Error>,
    ) -> Result<String, String> {
        let ends = match replayed {
            Ok(ends) => ends,
            Err(Error::JournalDamaged { .. }) => return Ok(format!("{damage} is reported")),
            Err(error) => return Err(format!("{damage} fails the replay: {error}")),
        };
        for ((log, &durable), end) in self.durable.iter().zip(ends) {
            let end = end.unwrap_or(Offset::ZERO);
            if end < durable {
                return Err(format!(
                    "{damage} silently costs log {log} the records {end}..{durable}"
                ));
            }
        }
        Ok(format!("{damage} costs no earlier record"))
    }

    /// Removes the journal's folder or its files.
    fn remove(&self, node: &NodeHandle, mut image: DiskImage, rng: &mut Rng) -> String {
        let mut paths: Vec<PathBuf> = node.files().into_iter().map(|it| it.0).collect();
        paths.retain(|it| it.starts_with(&self.folder));
        if rng.percent(50) {
            paths = vec![self.folder.clone()];
        }
        for path in &paths {
            image.replace_directory(path, &DiskImage::default());
        }
        node.restore_disk(&image);
        format!("the loss of {paths:?}")
    }
}

/// The journals of a running node, before a clean stop erases them.
pub(super) struct Unclosed {
    disk: DiskImage,
    /// The last counter of each journal, by its folder.
    counters: BTreeMap<PathBuf, u64>,
}

impl Unclosed {
    pub(super) fn copy(node: &NodeHandle) -> Self {
        let heads = heads(node).into_iter().map(|it| (it.path, it.counter));
        let chunks = chunks(node).into_iter().map(|it| (it.path, it.counter));
        let mut counters = BTreeMap::new();
        for (path, counter) in heads.chain(chunks) {
            let last = counters.entry(folder_of(&path)).or_default();
            *last = counter.max(*last);
        }
        let disk = node.copy_disk();
        Self { disk, counters }
    }

    /// Undoes the closing heads, as if no file had been free for them. That is possible for each journal
    /// to which the stop has added nothing else. Any other loses the file with one copy of that head.
    pub(super) fn restore(&self, node: &NodeHandle) {
        let mut disk = node.copy_disk();
        let mut seen = Vec::new();
        for head in heads(node).iter().filter(|it| it.is_closing) {
            let folder = folder_of(&head.path);
            if self.counters[&folder] + 1 == head.counter {
                disk.replace_directory(&folder, &self.disk);
            } else if seen.contains(&folder) {
                disk.replace_directory(&head.path, &DiskImage::default());
            }
            seen.push(folder);
        }
        node.restore_disk(&disk);
    }
}

/// Returns the folders of the journals that end with a closing head.
pub(super) fn closed_journals(node: &NodeHandle) -> Vec<PathBuf> {
    let mut heads = heads(node);
    let last = heads.iter().map(|it| it.generation).max();
    heads.retain(|it| it.is_closing && Some(it.generation) == last);
    heads.iter().map(|it| folder_of(&it.path)).collect()
}

fn folder_of(file: &Path) -> PathBuf {
    file.parent().expect("the file is in a folder").to_owned()
}

/// The head of a journal file (docs/formats/journal.md).
struct Head {
    path: PathBuf,
    generation: u64,
    counter: u64,
    is_closing: bool,
}

/// Lists the heads of all journals.
fn heads(node: &NodeHandle) -> Vec<Head> {
    let mut found = Vec::new();
    for (path, size) in node.files() {
        let is_journal = path.to_string_lossy().contains("/journal-");
        if is_journal && ByteCount(size).as_usize() >= HEAD_SIZE {
            let content = node.content(&path);
            let counter = number(&content[24..32]);
            found.push(Head {
                path,
                generation: number(&content[16..20]),
                counter,
                is_closing: counter > 1 && counter == number(&content[32..40]),
            });
        }
    }
    found
}

/// Draws sizes for a file with these chunks: any one, and one within the header after the longest
/// gap, where the chunk before it is farthest from the new end.
fn cuts(newest: &[Chunk], rng: &mut Rng) -> Vec<u64> {
    let end = |chunk: &Chunk| chunk.position + chunk.length;
    let mut sizes = vec![rng.between(0, newest.last().map_or(0, end))];
    let pairs = newest.iter().zip(newest.iter().skip(1));
    let widest = pairs.max_by_key(|&(before, after)| after.position.saturating_sub(end(before)));
    if let Some((_, after)) = widest {
        let last = CHUNK_HEADER_SIZE - 1;
        let any = rng.between(0, last);
        sizes.push(after.position + rng.pick(&[any, last]));
    }
    sizes
}

fn replay(
    simulation: &Simulation,
    node: &NodeHandle,
    logs: u64,
    newest: Option<(Loss, PathBuf)>,
) -> Result<Vec<Option<Offset>>, Error> {
    let result = Rc::new(RefCell::new(None));
    let shared = Rc::clone(&result);
    let is_clean = node.files().iter().any(|it| it.0.ends_with("clean"));
    node.set_shards(1);
    simulation.restart(node, move |_: Mesh<(), ()>| {
        let shared = Rc::clone(&shared);
        let newest = newest.clone();
        async move {
            if let Some((kind, folder)) = newest {
                Box::pin(kind.apply(&folder))
                    .await
                    .expect("the disk has no faults");
            }
            let mut ends = Box::pin(stores::inspect(1, logs)).await;
            if is_clean && matches!(ends, Err(Error::JournalDamaged { .. })) {
                // A refused start must leave the evidence for the next one.
                ends = Box::pin(stores::inspect(1, logs)).await;
                assert!(ends.is_err(), "only the first start refuses the journal");
            }
            shared.replace(Some(ends));
        }
    });
    simulation.join(node);
    simulation.crash(node, Crash::Power);
    result.take().expect("the replay has ended")
}
