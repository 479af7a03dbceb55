//! Looks up tiered records by timestamp. Directories and footers lead to the one block that has the
//! result. Only the block with the log start offset may be downloaded in vain.

use std::rc::Rc;

use runtime::BlockingWork;
use storage::{TimeSearch, TimestampOffset, search_block};
use types::{Offset, TimestampMs};

use super::error::RemoteError;
use super::objects::{Objects, borrowed};

type Found = Result<Option<TimestampOffset>, RemoteError>;

impl Objects {
    /// Finds the first record whose timestamp is at least `timestamp`. The search ends with the
    /// block that reaches `until`.
    pub(crate) async fn offset_for_timestamp(
        self: &Rc<Self>,
        timestamp: TimestampMs,
        until: Offset,
        work: &BlockingWork,
    ) -> Found {
        let tier = self.tier.get();
        let Some(root) = tier.root().filter(|it| it.max_timestamp >= timestamp) else {
            return Ok(None);
        };
        let (mut from, until) = (tier.start_or_zero(), until.min(root.key.end));
        while from < until {
            let entry = self.find(from..until, timestamp).await?;
            if !entry.is_page {
                let footer = self.index(entry.key).await?.footer;
                let is_candidate = |it: &&storage::Block| {
                    it.end > from && it.first < until && it.max_timestamp >= timestamp
                };
                for block in footer.blocks.iter().filter(is_candidate) {
                    let search = TimeSearch::AtLeast(timestamp);
                    let found = self.search(block.first.max(from), search, work).await?;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
            }
            from = entry.key.end;
        }
        Ok(None)
    }

    /// Finds the first record with the largest timestamp, unless that is below `least`.
    pub(crate) async fn max_timestamp(
        self: &Rc<Self>,
        least: TimestampMs,
        work: &BlockingWork,
    ) -> Found {
        let tier = self.tier.get();
        if tier.root().is_none_or(|it| it.max_timestamp < least) {
            return Ok(None);
        }
        let loaded = self.first_directories(&tier).await?;
        let (entries, start) = (tier.entries(&borrowed(&loaded)), tier.start_or_zero());
        let later = entries.iter().skip(1).map(|it| it.max_timestamp);
        let mut largest = later.fold(least, Ord::max);
        // The timestamps of the first object and of its first block may be those of deleted
        // records.
        if let Some(first) = entries.first().filter(|it| it.max_timestamp > largest) {
            let footer = self.index(first.key).await?.footer;
            let mut blocks = footer.blocks.iter().filter(|it| it.end > start);
            let first = blocks.next().map(|it| it.max_timestamp);
            largest = blocks.map(|it| it.max_timestamp).fold(largest, Ord::max);
            if first > Some(largest) {
                let found = self.search(start, TimeSearch::Largest, work).await?;
                largest = found.map_or(largest, |it| it.timestamp.max(largest));
            }
        }
        self.offset_for_timestamp(largest, tier.end(), work).await
    }

    /// Searches the block that has `from`, from there on.
    async fn search(
        self: &Rc<Self>,
        from: Offset,
        search: TimeSearch,
        work: &BlockingWork,
    ) -> Found {
        let block = self.await_block(from).await?;
        let bytes = block.bytes.clone();
        let found = work.run(move || search_block(&bytes, from, search)).await;
        found.map_err(|error| RemoteError::damaged(&format!("with offset {from}"), error))
    }
}
