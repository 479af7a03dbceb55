//! Which files of a journal a full disk can do without.

use types::ShardId;

use super::files::find_files;
use super::{chain, ends};
use crate::error::Error;
use crate::journal::FoundFile;
use crate::layout::Layout;

/// Returns the files of a shard's journal that no replay needs, which can be deleted when the disk
/// is full.
pub(crate) async fn find_spare_files(
    layout: &Layout,
    shard: ShardId,
) -> Result<Vec<FoundFile>, Error> {
    let Some(written) = ends::read(layout).await? else {
        return Ok(Vec::new());
    };
    let files = find_files(layout, shard).await?;
    chain::find_spare(shard, files, written.run).await
}
