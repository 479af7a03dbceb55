//! Tracks the size of `removed/`, which outlasts a run and which an operator may empty at any time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::{File, OpenMode};
use types::{ByteCount, Monotonic};

/// The time for which a measurement is used. Thousands of backups must not each visit every file.
const MEASUREMENT_LIFETIME: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug)]
struct Measurement {
    at: Monotonic,
    size: u64,
    /// The bytes that had been added when it began.
    added: u64,
}

/// The size of one data directory's `removed/`, which all shards share.
#[derive(Debug, Default)]
pub(crate) struct RemovedSize {
    /// The bytes that this run has copied there.
    added: AtomicU64,
    latest: Mutex<Option<Measurement>>,
}

impl RemovedSize {
    pub(crate) fn record_copy(&self, size: ByteCount) {
        self.added.fetch_add(size.0, Ordering::SeqCst);
    }

    /// Returns the size of `folder`. A file that is written during a measurement may count twice.
    pub(crate) async fn estimate(&self, folder: PathBuf) -> u64 {
        let latest = *runtime::lock_shared(&self.latest);
        let recent = latest.filter(|it| runtime::now() < it.at.after(MEASUREMENT_LIFETIME));
        let measurement = match recent {
            Some(recent) => recent,
            None => self.measure(folder).await,
        };
        measurement.size + (self.added.load(Ordering::SeqCst) - measurement.added)
    }

    /// Skips what cannot be opened, because the folder also gets files with unreadable inodes.
    async fn measure(&self, folder: PathBuf) -> Measurement {
        let added = self.added.load(Ordering::SeqCst);
        let mut size = 0;
        let mut folders = vec![folder];
        while let Some(folder) = folders.pop() {
            for entry in runtime::list_dir(&folder).await.unwrap_or_default() {
                let path = folder.join(&entry.name);
                if entry.is_dir() {
                    folders.push(path);
                } else {
                    size += file_size(&path).await.unwrap_or(0);
                }
            }
        }
        let at = runtime::now();
        let measurement = Measurement { at, size, added };
        *runtime::lock_shared(&self.latest) = Some(measurement);
        measurement
    }
}

async fn file_size(path: &Path) -> io::Result<u64> {
    let file = File::open(path, OpenMode::ReadOnly).await?;
    let size = file.size().await?;
    file.close().await?;
    Ok(size)
}
