//! Damages the newest writes of a journal after a power failure, or removes the journal.
//!
//! A replay may take a damaged last write for a torn one. But it must find every record that was durable
//! before that write, or else report the damage. The disk is restored afterwards, so that the run can
//! continue.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use runtime::Mesh;
use runtime::sim::{Crash, DiskImage, DiskPlan, NodeHandle, Simulation};
use storage::Error;
use types::{Offset, ShardId};

use super::stores;
use crate::harness::start_damage::{Chunk, chunks};
use crate::rng::Rng;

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
        let replayed = replay(simulation, node, logs);
        node.restore_disk(&intact);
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

fn replay(
    simulation: &Simulation,
    node: &NodeHandle,
    logs: u64,
) -> Result<Vec<Option<Offset>>, Error> {
    let result = Rc::new(RefCell::new(None));
    let shared = Rc::clone(&result);
    node.set_shards(1);
    simulation.restart(node, move |_: Mesh<(), ()>| {
        let shared = Rc::clone(&shared);
        async move {
            let ends = Box::pin(stores::inspect(1, logs)).await;
            shared.replace(Some(ends));
        }
    });
    simulation.join(node);
    simulation.crash(node, Crash::Power);
    result.take().expect("the replay has ended")
}
