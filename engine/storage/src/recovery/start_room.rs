//! Room for a start, and for the end of a stop, on a full disk.
//!
//! A node that does not start cannot delete anything either. So whatever a start writes is tried again
//! after each of these gave its room back:
//!
//! 1. the reserves, which no store keeps yet;
//! 2. journal files that no replay needs, but for one of each shard, which its new ring begins with. The
//!    ring grows again when there is room.

use std::path::Path;

use runtime::is_disk_full;

use super::files::list_journals;
use super::spare::find_spare_files;
use crate::error::Error;
use crate::layout::{Layout, RESERVE_NAME};
use crate::space::empty;

/// What can be given back, in this order.
#[derive(Clone, Copy, Debug)]
enum Room {
    Reserves,
    SpareJournals,
}

/// Does a part of a start; on a full disk gives room back and does it again. For the first shard, while no
/// journal is open.
pub(crate) async fn with_room<T>(
    root: &Path,
    part: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    give_back_for(root, &[Room::Reserves, Room::SpareJournals], part).await
}

/// The same for any shard at any time of a start: no more than the reserves is given back.
pub(crate) async fn with_reserves<T>(
    root: &Path,
    part: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    give_back_for(root, &[Room::Reserves], part).await
}

async fn give_back_for<T>(
    root: &Path,
    rooms: &[Room],
    part: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    for room in rooms {
        match part().await {
            Err(error) if error.is_disk_full() => {
                tracing::warn!(directory = %root.display(), %error, ?room, "the disk is full: releasing reserved space");
                match room {
                    Room::Reserves => give_reserves_back(root).await?,
                    Room::SpareJournals => remove_spare_journals(root).await?,
                }
            }
            done => return done,
        }
    }
    part().await
}

async fn give_reserves_back(root: &Path) -> Result<(), Error> {
    let listed = runtime::list_dir(root).await;
    for entry in listed.map_err(Error::io("listing", root))? {
        if entry.is_dir() {
            let reserve = root.join(entry.name).join(RESERVE_NAME);
            match empty(&reserve).await {
                Err(error) if !is_disk_full(&error) => {
                    return Err(Error::io("giving back", reserve)(error));
                }
                Ok(()) | Err(_) => {}
            }
        }
    }
    Ok(())
}

async fn remove_spare_journals(root: &Path) -> Result<(), Error> {
    let layout = Layout::new(root.to_path_buf(), 0);
    for shard in list_journals(&layout).await? {
        let mut spare = find_spare_files(&layout, shard).await?;
        spare.sort_by_key(|file| file.size);
        spare.pop();
        for file in spare {
            let removed = runtime::remove_file(&file.path).await;
            removed.map_err(Error::io("removal", file.path))?;
        }
    }
    Ok(())
}
