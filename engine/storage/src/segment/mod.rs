//! Segments: the files of a log, which contain consecutive record batches in wire format.
//!
//! ```text
//!  <log>/00000000000000000000.log    closed: exactly its batches
//!        00000000000000000000.index
//!        00000000000000000000.aborted  only in a log with transactions
//!        00000000000000004711.log    active: batches, then preallocated zeros
//!        snapshot-0  snapshot-1      epochs and producers, written alternately
//!        snapshot-start              those from before a restart at the tiered end
//! ```
//!
//! Batches are written here lazily, in large aligned pieces, after they are durable in the journal.
//! Checkpoints call [`sync`]. Only direct writes reach a segment before the journal. Bytes at or
//! after the written end are never read or sent.

mod aborted;
mod closing;
mod continuity;
mod direct;
mod flush;
mod gaps;
mod missing;
mod offsets;
mod open;
mod placeholder;
mod read;
mod replace;
mod scan;
mod verify;
mod write;

pub(crate) use aborted::{forget_transactions, scan_transactions, segments_version, summary_at};
pub(crate) use closing::{CLOSING_CONCURRENCY, close_logs, create_segments, group_size};
pub(crate) use continuity::Continuity;
pub(crate) use direct::{direct_size_min, run_direct_writes};
pub(crate) use flush::{flush_summaries, needs_load_to_flush, write_cut_snapshot, write_index};
pub(crate) use gaps::list_closed;
pub(crate) use missing::{open_written, put_placeholder, restore_closed, restore_written};
pub(crate) use open::{
    OpenSegment, end_on_disk, index_at, is_on_disk, length_at, open_at, open_or_report, read_index,
    segment_of, try_open, version,
};
pub(crate) use placeholder::Marker;
pub use read::FirstBatch;
pub(crate) use read::{
    RangeLimits, RangeRead, WALK_PIECE_SIZE, allow_read_ahead, first_timestamp, load_roll_base,
    read_ahead, read_range, truncation_point,
};
pub(crate) use replace::{remove_segments, swap_in};
pub(crate) use scan::{Found, ScanError, Scanner, read_to_send};
pub use verify::{BatchSummary, VerifiedPiece};
pub(crate) use verify::{PIECE_BATCHES_MAX, verify_piece};
pub(crate) use write::{Haste, complete_direct_write, sync, write_out};
