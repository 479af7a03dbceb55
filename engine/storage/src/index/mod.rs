//! The index of a segment, which maps offsets and timestamps to positions.
//!
//! ```text
//!  00000000000000000100.index:  header | entry | entry | ... (32 bytes each)
//!  entry: offset, position in the segment, largest timestamp before it, epoch, checksum
//! ```
//!
//! There is one entry every few KiB of log, one on each side of a change of epoch, and one for the
//! last batch and the end of a closed segment. The file is written after the segment and is not
//! synced, because missing or invalid entries can be rebuilt from the segment.
//!
//! The index also protects the base offset and leader epoch of a batch, which the batch checksum
//! does not cover. Between two entries, every batch must have the first entry's epoch. It must also
//! start where the previous one ended, or else the second entry has a checksum of the offsets.

mod cache;
mod end;
mod entry;
mod file;
mod span;
mod tail;

pub(crate) use cache::{Entries, IndexCache};
pub(crate) use end::{last_entry, remove_undone_end};
pub(crate) use entry::{Boundary, ENTRY_SIZE, Entry, IndexKey};
pub(crate) use file::{Around, IndexFile, Miss};
pub(crate) use span::Span;
pub(crate) use tail::{IndexTail, Indexed};
