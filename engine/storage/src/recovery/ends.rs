//! Where every log of the node ended when a run had replayed all journals: the file `ends`.
//!
//! A log may move to another shard between runs, and each shard begins its new journal alone. A crash
//! on the way would find a journal that says nothing of the log any more, and another that says
//! nothing of it yet. So the run writes this file first: from then on the journals of earlier runs
//! mean nothing, whatever is left of them.
//!
//! *Layout*: docs/formats/journal.md. The file is a head without chunks: its run is the one whose
//! journals are to be believed, its counter is zero.

use std::path::PathBuf;

use types::ByteCount;
use types::limits::CLUSTER_PARTITIONS_MAX;

use crate::error::Error;
use crate::journal::{Head, JOURNAL_VERSION, NoHead, head_size, read_head};
use crate::layout::Layout;
use crate::log_end::LogEnd;
use crate::run::{Run, Sequence};

/// The ends that a run wrote.
#[derive(Clone, Debug)]
pub(super) struct Ends {
    /// Which run: only its journals say anything that is newer.
    pub(super) run: Run,
    pub(super) ends: Vec<LogEnd>,
}

fn path(layout: &Layout) -> PathBuf {
    layout.path().join("ends")
}

/// Writes where every log ends, durably.
pub(crate) async fn write(layout: &Layout, ends: Vec<LogEnd>) -> Result<(), Error> {
    let head = Head {
        sequence: Sequence {
            run: layout.run(),
            counter: 0,
        },
        live_from: 0,
        ends,
    };
    let size = ByteCount(head_size(head.ends.len())).as_usize();
    let mut bytes = vec![0; size];
    head.write(&mut bytes);
    let path = path(layout);
    runtime::write_file_durably(&path, &bytes)
        .await
        .map_err(Error::io("write", path))
}

/// Reads what the last run that came so far wrote; `None` if none did.
///
/// *Errors*: [`Error::Damaged`], [`Error::NewerFormat`], [`Error::Io`].
pub(super) async fn read(layout: &Layout) -> Result<Option<Ends>, Error> {
    let path = path(layout);
    let exists = runtime::exists(&path).await;
    if !exists.map_err(Error::io("lookup", &path))? {
        return Ok(None);
    }
    let size_max = ByteCount(head_size(CLUSTER_PARTITIONS_MAX));
    let bytes = runtime::read_file(&path, size_max)
        .await
        .map_err(Error::io("read", &path))?;
    match read_head(&bytes) {
        Ok(head) => Ok(Some(Ends {
            run: head.sequence.run,
            ends: head.ends,
        })),
        Err(NoHead::Invalid) => Err(Error::Damaged { path, position: 0 }),
        Err(NoHead::NewerFormat { found }) => Err(Error::NewerFormat {
            path,
            found,
            supported: JOURNAL_VERSION,
        }),
    }
}

/// Says that the file is lost.
pub(super) fn missing(layout: &Layout) -> Error {
    Error::Damaged {
        path: path(layout),
        position: 0,
    }
}
