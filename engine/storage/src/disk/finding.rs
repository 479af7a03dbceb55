//! The `damaged/` folder of a data directory, which carries unrepaired damage across a restart.
//!
//! Each finding is the name of an empty file. Shards therefore share the folder without a lock, and
//! a finding needs no block that could be unreadable or that a full disk could refuse.

use std::io;
use std::path::Path;

use runtime::{File, OpenMode};
use types::{Incarnation, Offset};

use super::fs;

const FOLDER_NAME: &str = "damaged";

/// A place in a log that was damaged when it was last read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) log: Incarnation,
    pub(crate) segment: Offset,
    pub(crate) position: u64,
}

impl Finding {
    /// Lists the findings in the data directory `root`.
    pub(crate) async fn list(root: &Path) -> io::Result<Vec<Self>> {
        let listed = fs::list_if_there(&root.join(FOLDER_NAME)).await?;
        Ok(listed
            .iter()
            .filter_map(|it| Self::parse(&it.name))
            .collect())
    }

    /// Parses a file name, or a line of the file that each shard had in release 0.6.0.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(['-', ' ']);
        Some(Self {
            log: Incarnation(fields.next()?.parse().ok()?),
            segment: Offset::new(fields.next()?.parse().ok()?)?,
            position: fields.next()?.parse().ok()?,
        })
    }

    /// Durably adds the finding, and returns whether that has succeeded. If not, the scrubber's next
    /// pass finds the damage again.
    pub(crate) async fn save(self, root: &Path) -> bool {
        let folder = root.join(FOLDER_NAME);
        let saved = async {
            // This fails if the data directory is gone, which must not be created again.
            runtime::sync_dir(root).await?;
            runtime::create_dir_all(&folder).await?;
            let file = File::open(&folder.join(self.name()), OpenMode::Create).await?;
            file.close().await?;
            runtime::sync_dir(&folder).await
        };
        let saved = Box::pin(saved).await;
        saved
            .inspect_err(|error| tracing::debug!(%error, "cannot save a place of damage"))
            .is_ok()
    }

    /// Removes the finding. One that stays behind only costs the next start a check.
    pub(crate) async fn remove(self, root: &Path) {
        let _stays = fs::remove_if_there(&root.join(FOLDER_NAME).join(self.name())).await;
    }

    fn name(self) -> String {
        format!("{}-{}-{}", self.log.0, self.segment, self.position)
    }
}
