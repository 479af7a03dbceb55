//! The offsets of a log. Only the methods of [`Offsets`] move them, and each asserts their order.
//!
//! ```text
//!   synced  <=  written  <=  durable  <=  staged  <=  end       durable  <=  acknowledged  <=  end
//!   durable_start  <=  start  <=  durable       start  <=  high watermark  <=  end
//! ```
//!
//! | offset | advances when | in |
//! |---|---|---|
//! | `end` | a batch is appended or copied to the tail | `log/extend.rs` |
//! | `staged` | a round puts the batch's frame into its chunk | `journal/draft.rs` |
//! | `acknowledged` | the batch is durable, or in the spool if the log has `durability=os` | `spool/writer.rs` |
//! | `durable` | its chunk is synced, which is also required after a direct write | `journal/round.rs` |
//! | `written` | durable batches leave the tail, for their segment or because it is deleted | `segment/`, `log/delete.rs` |
//! | `synced` | a checkpoint syncs the segments, or they are deleted | `segment/write.rs`, `log/delete.rs` |
//! | `start`, `durable_start` | a deletion begins, and when it is journaled | `log/delete.rs` |
//! | high watermark | replication reports it, or else with `acknowledged` | `log/handle.rs` |
//!
//! A truncation lowers them all (`log/truncate.rs`). Recovery and a reset start them afresh.

use std::fmt;
use std::ops::Range;

use types::Offset;

use crate::error::Offline;
use crate::format::LogEnd;

/// The offsets of one log. Those from `synced` to `end` never lie inside a batch.
#[derive(Debug)]
pub(crate) struct Offsets {
    /// The log start offset that deletions and truncations work from. It may not be durable yet.
    start: Offset,
    /// The log start offset that survives a restart. Only this one is visible to callers.
    durable_start: Offset,
    /// The base offset of the first segment that is not being deleted.
    first_segment: Offset,
    synced: Offset,
    written: Offset,
    durable: Offset,
    acknowledged: Offset,
    staged: Offset,
    end: Offset,
    /// The high watermark of a replicated log. With `None`, the high watermark is `acknowledged`.
    replicated_watermark: Option<Offset>,
}

/// Defines a method that reads each of these fields.
macro_rules! getters {
    ($($field:ident),*) => {
        $(pub(crate) fn $field(&self) -> Offset {
            self.$field
        })*
    };
}

impl Offsets {
    /// Creates the offsets of a log whose records are all in synced segments.
    pub(crate) fn new(end: &LogEnd) -> Self {
        let offsets = Self {
            start: end.start,
            durable_start: end.start,
            first_segment: end.first_segment,
            synced: end.next,
            written: end.next,
            durable: end.next,
            acknowledged: end.next,
            staged: end.next,
            end: end.next,
            replicated_watermark: end.replicated_watermark,
        };
        offsets.check();
        offsets
    }

    getters!(start, durable_start, first_segment, end);
    getters!(synced, written, durable, acknowledged, staged);

    pub(crate) fn replicated_watermark(&self) -> Option<Offset> {
        self.replicated_watermark
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.replicated_watermark.unwrap_or(self.acknowledged)
    }

    /// Adds a batch. Only a copy from a compacted log leaves a gap before it.
    pub(crate) fn append(&mut self, batch: Range<Offset>) {
        assert!(self.end <= batch.start && batch.start < batch.end);
        self.end = batch.end;
        self.check();
    }

    /// Records that the next batches are in a chunk. No batch is journaled twice.
    pub(crate) fn stage(&mut self, batches: Range<Offset>) {
        assert!(self.staged <= batches.start && batches.start < batches.end);
        self.staged = batches.end;
        self.check();
    }

    /// Records that the log survives the end of the process up to `to`.
    pub(crate) fn advance_acknowledged(&mut self, to: Offset) {
        self.acknowledged = self.acknowledged.max(to);
        self.check();
    }

    /// Records that the journal is synced up to `to`. Nothing else advances the durable end.
    pub(crate) fn advance_durable(&mut self, to: Offset) {
        self.durable = self.durable.max(to);
        self.advance_acknowledged(to);
    }

    pub(crate) fn advance_written(&mut self, to: Offset) {
        self.written = self.written.max(to);
        self.check();
    }

    pub(crate) fn advance_synced(&mut self, to: Offset) {
        self.synced = self.synced.max(to);
        self.check();
    }

    /// Begins to delete the records below `start`, and the segments below `first_segment`.
    pub(crate) fn advance_start(&mut self, start: Offset, first_segment: Offset) {
        assert!(self.start <= start && self.first_segment <= first_segment);
        (self.start, self.first_segment) = (start, first_segment);
        self.advance_high_watermark(start);
    }

    /// Makes a deletion visible, unless a truncation has lowered the log start offset meanwhile.
    pub(crate) fn advance_durable_start(&mut self, to: Offset) {
        self.durable_start = self.durable_start.max(to).min(self.start);
        self.check();
    }

    /// Advances the high watermark of a replicated log, but not beyond the log end offset.
    pub(crate) fn advance_high_watermark(&mut self, to: Offset) {
        let to = to.min(self.end);
        self.replicated_watermark = self.replicated_watermark.map(|current| current.max(to));
        self.check();
    }

    pub(crate) fn set_watermark(&mut self, watermark: Watermark) {
        let is_replicated = watermark == Watermark::Replicated;
        self.replicated_watermark = is_replicated.then(|| self.high_watermark());
        self.check();
    }

    /// Lowers every offset to at most `end`. That includes the log start offset, which may be inside
    /// a removed batch. The log must be drained, so that no round refers to the removed batches.
    pub(crate) fn truncate(&mut self, end: Offset) {
        assert_eq!(self.durable, self.end);
        assert!(end <= self.end);
        (self.durable, self.acknowledged, self.staged, self.end) = (end, end, end, end);
        (self.synced, self.written) = (self.synced.min(end), self.written.min(end));
        (self.start, self.durable_start) = (self.start.min(end), self.durable_start.min(end));
        self.replicated_watermark = self.replicated_watermark.map(|current| current.min(end));
        self.check();
    }

    fn check(&self) {
        assert!(self.synced <= self.written);
        assert!(self.written <= self.durable);
        assert!(self.durable <= self.acknowledged);
        assert!(self.acknowledged <= self.end);
        assert!(self.durable <= self.staged);
        assert!(self.staged <= self.end);
        assert!(self.durable_start <= self.start);
        assert!(self.start <= self.durable);
        assert!(self.start <= self.high_watermark());
        assert!(self.high_watermark() <= self.end);
    }
}

/// The offsets of one log that are visible to callers. The last stable offset lies between the log
/// start offset and the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Positions {
    /// The durable log start offset. It may be inside a batch.
    pub start: Offset,
    /// Records below this offset are synced in the segment files.
    pub synced: Offset,
    /// Records below this offset are in the segment files. Later ones are in the tail.
    pub written: Offset,
    /// Records below this offset survive a power failure.
    pub durable: Offset,
    /// Records below this offset can be acknowledged under the log's durability setting.
    pub acknowledged: Offset,
    /// Records below this offset are visible to consumers.
    pub high_watermark: Offset,
    /// The last stable offset. Every transaction with a record below it has a committed marker.
    pub last_stable: Offset,
    /// The log end offset.
    pub end: Offset,
}

/// The source of a log's high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    /// The log is the only replica, so the high watermark follows the acknowledged offset.
    Local,
    /// Only [`crate::Log::advance_high_watermark`] advances the high watermark.
    Replicated,
}

/// The state of a log that tasks can wait on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Records below this offset survive a power failure.
    pub durable: Offset,
    /// Records below this offset can be acknowledged under the log's durability setting.
    pub acknowledged: Offset,
    /// Records below this offset are visible to consumers.
    pub high_watermark: Offset,
    /// The last stable offset. Every transaction with a record below it has a committed marker.
    pub last_stable: Offset,
    /// Set when the log goes offline, and never cleared.
    pub offline: Option<Offline>,
}

/// Learns of a log's changes synchronously, before any task that waits for them. It must not call
/// into the log.
pub trait Observer: fmt::Debug {
    /// Called whenever the offsets may have changed, and when the log goes offline.
    fn observe(&self, positions: Positions, is_online: bool, sizes: Sizes<'_>);
}

/// Returns the size of the batches that overlap a range of offsets, or `None` if it exceeds any
/// fetch or only the disk knows it.
pub type Sizes<'a> = &'a dyn Fn(Range<Offset>) -> Option<u64>;

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use types::Incarnation;

    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns the offsets of a log that is durable up to 10, staged up to 20, and ends at 30.
    fn busy() -> Offsets {
        let mut offsets = Offsets::new(&LogEnd::empty(Incarnation(1)));
        offsets.append(at(0)..at(30));
        offsets.stage(at(0)..at(20));
        offsets.advance_durable(at(10));
        offsets
    }

    #[test]
    fn an_offset_that_leaves_its_order_panics() {
        let moves: [fn(&mut Offsets); 8] = [
            |it| it.append(at(29)..at(31)),
            |it| it.stage(at(19)..at(30)),
            |it| it.stage(at(20)..at(31)),
            |it| it.advance_durable(at(21)),
            |it| it.advance_written(at(11)),
            |it| it.advance_synced(at(1)),
            |it| it.advance_start(at(11), at(0)),
            |it| it.truncate(at(5)),
        ];
        for (number, wrong) in moves.into_iter().enumerate() {
            assert!(catch_unwind(|| wrong(&mut busy())).is_err(), "{number}");
        }
    }

    #[test]
    fn a_truncation_lowers_the_start_and_the_high_watermark() {
        let mut offsets = busy();
        offsets.set_watermark(Watermark::Replicated);
        offsets.stage(at(20)..at(30));
        offsets.advance_durable(at(30));
        assert_eq!(offsets.high_watermark(), at(10));
        offsets.advance_start(at(25), at(0));
        assert_eq!(offsets.high_watermark(), at(25));
        offsets.truncate(at(20));
        offsets.advance_durable_start(at(25));
        assert_eq!(offsets.durable_start(), at(20));
        assert_eq!(offsets.high_watermark(), at(20));
    }
}
