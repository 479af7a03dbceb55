//! Damages the files of a replica, and repairs it from the others.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use runtime::sim::this_node;
use runtime::{AlignedBuffer, File, OpenMode};
use types::ByteCount;
use types::size::block_ceil;

use super::replica::{REPLICAS, Replica, batches};
use crate::store::stores;

/// The position of a batch's length, whose damage hides where the next batch starts.
const LENGTH_AT: usize = 8;

/// The position from which a batch's checksum covers it.
const CHECKED_AT: usize = 21;

/// The number of base offsets that the last audit moves in each replica.
const MOVES: usize = 4;

impl Replica {
    /// Removes the files whose names contain `part`. The log must not be loaded yet.
    pub(super) async fn remove_files(&self, part: &str) -> io::Result<()> {
        let directory = stores::directory_of(self.number.into());
        for file in runtime::list_dir(&directory).await.unwrap_or_default() {
            if file.name.contains(part) {
                runtime::remove_file(&directory.join(file.name)).await?;
            }
        }
        Ok(())
    }

    /// Flips a bit in a closed segment. The log must not be loaded yet.
    pub(super) async fn damage(&mut self) -> io::Result<()> {
        let Some((path, mut bytes, batch)) = self.pick_batch().await? else {
            return Ok(());
        };
        let checked = CHECKED_AT + self.rng.index(batch.len() - CHECKED_AT);
        bytes[batch.start + self.rng.pick(&[LENGTH_AT, checked])] ^= 0x40;
        self.faults().was_damaged.set(true);
        overwrite(&path, &bytes).await
    }

    /// Moves base offsets a little, one at a time, and checks that no read returns them. The log
    /// must be intact and idle.
    pub(super) async fn check_moved_offsets(&mut self) -> Result<(), String> {
        // This also rebuilds the indexes that a power failure has lost.
        let intact = self.readable_bytes().await;
        for _ in 0..MOVES {
            let picked = self.pick_batch().await.expect("the disk is healthy");
            // Damage below the log start offset is not repaired, and would be a second fault.
            let Some((path, _, batch)) = picked.filter(|it| is_intact(&it.1)) else {
                continue;
            };
            let position = ByteCount::from(batch.start + LENGTH_AT - 1).0;
            let mask = self.rng.pick(&[1, 1, 2, 4]);
            this_node().flip_bits(&path, position, mask);
            let read = self.readable_bytes().await;
            this_node().flip_bits(&path, position, mask);
            if !intact.starts_with(&read) {
                return Err(format!(
                    "serves the flipped byte {position} of {}",
                    path.display()
                ));
            }
        }
        Ok(())
    }

    /// Reads the log up to its first damage.
    async fn readable_bytes(&self) -> Vec<u8> {
        let positions = self.log.positions();
        let mut next = positions.start;
        let mut bytes = Vec::new();
        while next < positions.end
            && let Some(found) = batches(&self.log, next, positions.end).await
        {
            bytes.extend_from_slice(&found.batches);
            next = found.next;
        }
        bytes
    }

    /// Returns a closed segment, its content, and the place of one of its batches.
    async fn pick_batch(&mut self) -> io::Result<Option<(PathBuf, Vec<u8>, Range<usize>)>> {
        let directory = stores::directory_of(self.number.into());
        let files = runtime::list_dir(&directory).await.unwrap_or_default();
        let paths = files.into_iter().map(|file| directory.join(file.name));
        let is_segment = |path: &Path| path.extension().is_some_and(|it| it == "log");
        let mut segments: Vec<_> = paths.filter(|path| is_segment(path)).collect();
        segments.sort();
        segments.pop();
        if segments.is_empty() {
            return Ok(None);
        }
        let path = segments.swap_remove(self.rng.index(segments.len()));
        let bytes = runtime::read_file(&path, ByteCount::mib(1)).await?;
        let batches = record::Batches::new(&bytes).map_while(Result::ok);
        let sizes: Vec<usize> = batches.map(|batch| batch.bytes().len()).collect();
        if sizes.is_empty() {
            return Ok(None);
        }
        let batch = self.rng.index(sizes.len());
        let start: usize = sizes[..batch].iter().sum();
        Ok(Some((path, bytes, start..start + sizes[batch])))
    }

    /// Repairs the log until the process ends.
    pub(super) async fn keep_repairing(mut self, every_ms: u64) {
        loop {
            self.pause(every_ms).await;
            if self.faults().was_damaged.get() {
                self.repair().await;
            }
        }
    }

    /// Looks for damage and tries to repair it. Returns whether there was none.
    pub(super) async fn repair(&mut self) -> bool {
        let positions = self.log.positions();
        let read = stores::read(&self.log, positions.start, positions.end, true, false).await;
        let damaged = self.log.damaged_segments();
        for &segment in &damaged {
            let other = self
                .stores
                .log(self.rng.pick(&[0, REPLICAS - self.number]).into());
            let find = async |from, until| {
                let is_committed = || until <= other.positions().high_watermark;
                let was_committed = is_committed();
                let found = batches(&other, from, until).await;
                found.filter(|_| was_committed && is_committed())
            };
            // The other replica may be behind, damaged too, or not compacted far enough.
            let _refused = self.log.repair(segment, find).await;
        }
        damaged.is_empty() && matches!(read, Ok(Some(_)))
    }
}

fn is_intact(segment: &[u8]) -> bool {
    let mut batches = record::Batches::new(segment);
    batches.all(|it| it.is_ok_and(|it| record::check_stored(it).is_ok()))
        && batches.remainder().is_empty()
}

async fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let size = ByteCount::of(bytes).0;
    let mut buffer = AlignedBuffer::zeroed(ByteCount(block_ceil(size)).as_usize());
    buffer[..bytes.len()].copy_from_slice(bytes);
    let file = File::open(path, OpenMode::Existing).await?;
    file.write_at(buffer, 0).await?;
    file.set_len(size).await?;
    file.sync_data().await?;
    file.close().await
}
