//! Access to a data directory: its paths, open files, free space and read buffers.

mod files;
pub(crate) mod fs;
mod layout;
mod read_buffers;
mod space;
mod unreadable;

pub(crate) use files::{OpenFiles, SPARE_FILES, SegmentFile};
pub use layout::{Layout, UNKNOWN_LOGS};
pub(crate) use layout::{
    META_NAME, RESERVE_NAME, START_SNAPSHOT_NAME, aborted_name, any_segment_of, compacted_name,
    index_name, is_compacted_name, journal_index, journal_name, segment_name, segment_of,
    snapshot_name,
};
pub(crate) use read_buffers::{ReadBuffers, ReadKind};
pub(crate) use space::{Reserve, Space, release_file};
pub use space::{SpaceLevel, active_segment_share};
pub(crate) use unreadable::{
    read_block, read_dispensable, read_prefix, readable_len, unless_unreadable, unreadable_records,
};
