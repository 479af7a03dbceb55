//! Converts the single-node metadata logs of earlier releases into the log of a quorum that this
//! node bootstrapped, in its first term.
//!
//! In those releases, `log-<first index>` held the records, and `snapshot-<index>` replaced all
//! records below its index.

use std::path::{Path, PathBuf};

use types::quorum::{Entry, EntryId, EntryKind, LogContent};
use types::{ByteCount, VoterId};

use super::content::join_records;
use super::head::read_head;
use super::{version_1, version_2};
use crate::disk::fs;
use crate::error::{DecodeError, Error};

/// Reads the files of an earlier release from a directory. Returns `None` if there are none.
pub(super) async fn read(
    directory: &Path,
    founder: VoterId,
    size_max: ByteCount,
) -> Result<Option<LogContent>, Error> {
    let found = Found::list(directory).await?;
    let mut content = LogContent::founded_by(founder);
    let snapshot = found.snapshots.last().copied();
    if let Some(index) = snapshot {
        let path = snapshot_path(directory, index);
        let bytes = fs::read_file(&path, size_max).await?;
        let state = version_2::parse_snapshot(&bytes, index);
        content.snapshot.state = state.map_err(|error| error.in_file(&path))?;
    }
    let index = snapshot.unwrap_or(0);
    let base = found.logs.iter().rev().find(|&&base| base <= index);
    let Some(&base) = base else {
        if snapshot.is_none() && found.logs.is_empty() {
            return Ok(None);
        }
        let path = log_path(directory, index);
        return Err(Error::Damaged { path, position: 0 });
    };
    let path = log_path(directory, base);
    let bytes = fs::read_file(&path, size_max).await?;
    let records = parse(&bytes, base).map_err(|error| error.in_file(&path))?;
    let contained = ByteCount(index - base).as_usize();
    // The log must reach at least to the snapshot's index.
    let records = records.get(contained..).ok_or_else(|| Error::Damaged {
        path: path.clone(),
        position: ByteCount::of(&bytes).0,
    })?;
    for record in records {
        let EntryId { term, index } = content.last();
        content.entries.push(Entry {
            id: EntryId {
                term,
                index: index + 1,
            },
            kind: EntryKind::Data,
            data: join_records([record]),
        });
    }
    content.hard_state.commit = content.last().index;
    Ok(Some(content))
}

fn parse(bytes: &[u8], base: u64) -> Result<Vec<Vec<u8>>, DecodeError> {
    match read_head(bytes) {
        Some((version_2::VERSION, secret)) => version_2::parse(bytes, secret, base),
        _ if version_1::is_ours(bytes) => version_1::parse(bytes, base),
        // The file was created but never written.
        _ if bytes.iter().all(|&byte| byte == 0) => Ok(Vec::new()),
        _ => Err(DecodeError::Damaged { position: 0 }),
    }
}

/// Durably removes the files of earlier releases, except for `but`. After a downgrade, an old
/// release would otherwise resume from them.
pub(super) async fn remove(directory: &Path, but: &Path) -> Result<(), Error> {
    let found = Found::list(directory).await?;
    let logs = found.logs.iter().map(|&base| log_path(directory, base));
    let snapshots = found.snapshots.iter();
    let paths = logs.chain(snapshots.map(|&index| snapshot_path(directory, index)));
    let mut is_changed = false;
    for path in paths.filter(|path| path != but) {
        let removed = fs::remove_if_there(&path).await;
        removed.map_err(Error::io("removal", path))?;
        is_changed = true;
    }
    if is_changed {
        fs::sync_dir(directory).await?;
    }
    Ok(())
}

/// Returns whether the directory has a snapshot, or any log but the one of the current format.
pub(super) async fn exists(directory: &Path) -> Result<bool, Error> {
    let found = Found::list(directory).await?;
    Ok(!found.snapshots.is_empty() || found.logs.iter().any(|&base| base > 0))
}

/// The indexes of the logs and snapshots in the directory.
struct Found {
    logs: Vec<u64>,
    snapshots: Vec<u64>,
}

impl Found {
    async fn list(directory: &Path) -> Result<Self, Error> {
        let listed = fs::list_dir(directory).await?;
        let indexes = |prefix: &str| {
            let digits = listed
                .iter()
                .filter_map(|entry| entry.name.strip_prefix(prefix));
            let mut indexes: Vec<u64> = digits.filter_map(|digits| digits.parse().ok()).collect();
            indexes.sort_unstable();
            indexes
        };
        Ok(Self {
            logs: indexes("log-"),
            snapshots: indexes("snapshot-"),
        })
    }
}

/// Returns the path of the log whose first record has index `base`.
pub(super) fn log_path(directory: &Path, base: u64) -> PathBuf {
    directory.join(format!("log-{base:020}"))
}

fn snapshot_path(directory: &Path, index: u64) -> PathBuf {
    directory.join(format!("snapshot-{index:020}"))
}
