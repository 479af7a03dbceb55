//! The file that records that a follower has removed records in order to fetch them again.
//!
//! Its name has all the information, so a bad sector cannot make it unreadable.

use std::io;
use std::path::{Path, PathBuf};

use types::{LeaderEpoch, Offset};

use super::handle::Log;
use crate::disk::{Layout, fs};
use crate::log_id::LogId;

const PREFIX: &str = "refetch-";

const CONTENT: &[u8] = b"A replica has removed records to copy them again (see docs/repair.md).\n";

/// A note of records that a log once had, and must get back from its leader.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefetchNote {
    pub log: LogId,
    /// The offset after the records.
    pub end: Offset,
    /// The epoch of the last of them.
    pub record_epoch: LeaderEpoch,
    /// The epoch of the leader that has shown them.
    pub leader_epoch: LeaderEpoch,
    folder: PathBuf,
}

impl RefetchNote {
    /// Lists the notes in a data directory.
    pub async fn list(layout: &Layout) -> io::Result<Vec<Self>> {
        let folder = layout.removed();
        let listed = fs::list_if_there(&folder).await?;
        let notes = listed
            .iter()
            .filter_map(|it| Self::parse(&folder, &it.name));
        Ok(notes.collect())
    }

    pub fn path(&self) -> PathBuf {
        self.folder.join(format!(
            "{PREFIX}{}.{}.{}.{}",
            self.log.directory_name(),
            self.end.get(),
            self.record_epoch.get(),
            self.leader_epoch.get()
        ))
    }

    /// Returns a shell pattern for all notes of the same log.
    pub fn pattern(&self) -> PathBuf {
        let log = self.log.directory_name();
        self.folder.join(format!("{PREFIX}{log}.*"))
    }

    /// Writes the note durably.
    pub async fn write(&self) -> io::Result<()> {
        runtime::create_dir_all(&self.folder).await?;
        runtime::sync_dir(self.folder.parent().unwrap_or(&self.folder)).await?;
        runtime::write_file_durably(&self.path(), CONTENT).await
    }

    /// Removes the note durably.
    pub async fn remove(&self) -> io::Result<()> {
        fs::remove_if_there(&self.path()).await?;
        fs::sync_if_there(&self.folder).await
    }

    fn parse(folder: &Path, name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(PREFIX)?.split('.');
        let note = Self {
            log: LogId::from_directory_name(parts.next()?)?,
            end: Offset::new(parts.next()?.parse().ok()?)?,
            record_epoch: LeaderEpoch::new(parts.next()?.parse().ok()?)?,
            leader_epoch: LeaderEpoch::new(parts.next()?.parse().ok()?)?,
            folder: folder.to_path_buf(),
        };
        (note.path() == folder.join(name)).then_some(note)
    }
}

impl Log {
    /// Notes that records below `end` are about to be removed and fetched again. A failure is only
    /// logged, because it may take that removal to free the disk. The caller then retries the write.
    pub async fn note_refetch(&self, end: Offset, leader_epoch: LeaderEpoch) -> RefetchNote {
        // A log that does not load must be able to start over. Its epoch may then be too low.
        let _result = self.load().await;
        let last = Offset::new(end.get() - 1).unwrap_or(end);
        let note = RefetchNote {
            log: self.core.id,
            end,
            record_epoch: self.epoch_bounds(last).lowest,
            leader_epoch,
            folder: self.shared.layout.removed(),
        };
        let write = async || note.write().await;
        if let Err(error) = self.shared.space.try_with_reserve(write).await {
            tracing::warn!(path = %note.path().display(), %end, %error, "cannot yet write the note of the records that a replica copies again");
        }
        note
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_of_a_note_is_parsed() {
        let folder = Path::new("/data/removed");
        let name = format!("refetch-{}-17-42.19.3.5", "ab".repeat(16));
        let note = RefetchNote::parse(folder, &name).unwrap();
        assert_eq!(note.end.get(), 19);
        assert_eq!(note.record_epoch.get(), 3);
        assert_eq!(note.leader_epoch.get(), 5);
        for length in 0..name.len() {
            assert_eq!(RefetchNote::parse(folder, name.split_at(length).0), None);
        }
        assert_eq!(RefetchNote::parse(folder, &format!("{name}.tmp")), None);
    }
}
