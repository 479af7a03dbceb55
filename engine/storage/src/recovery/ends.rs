//! The `ends` file, which holds the end of every log after a run has replayed all journals.
//!
//! A log may move to another shard between runs, and each shard starts its new journal
//! independently. A crash during startup could thus leave one journal that no longer lists the log,
//! and another that does not list it yet. The run therefore writes this file first, which makes all
//! journals of earlier runs obsolete.
//!
//! The file is a journal head without chunks. Its run identifies the valid journals, and its
//! counter is zero. See docs/formats/journal.md.

use std::path::PathBuf;

use types::ByteCount;
use types::limits::CLUSTER_PARTITIONS_MAX;

use crate::error::Error;
use crate::journal::{Head, HeadError, JOURNAL_VERSION, head_size, read_head};
use crate::layout::Layout;
use crate::log_end::LogEnd;
use crate::run::{Run, Sequence};

/// The content of the `ends` file.
#[derive(Clone, Debug)]
pub(super) struct Ends {
    /// The run that wrote the file. Only its journals have newer data.
    pub(super) run: Run,
    pub(super) ends: Vec<LogEnd>,
}

fn path(layout: &Layout) -> PathBuf {
    layout.path().join("ends")
}

/// Durably writes the end of every log.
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

/// Reads the file. Returns `None` if no run has written it yet.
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
        Err(HeadError::Invalid) => Err(Error::Damaged { path, position: 0 }),
        Err(HeadError::NewerFormat { found }) => Err(Error::NewerFormat {
            path,
            found,
            supported: JOURNAL_VERSION,
        }),
    }
}

/// Returns the error for a lost `ends` file.
pub(super) fn missing(layout: &Layout) -> Error {
    Error::Damaged {
        path: path(layout),
        position: 0,
    }
}
