//! Access to a data directory: its paths, open files, free space and read buffers.

pub(crate) mod copies;
mod coverage;
mod exchange;
mod files;
mod finding;
pub(crate) mod fs;
mod layout;
mod lossy;
mod read_buffers;
mod removed_size;
mod reserve;
mod salvage;
mod space;
mod unreadable;

pub(crate) use coverage::{Priority, debt_max, debt_of};
pub(crate) use exchange::{Demand, Load, OFFER_SIZE_MAX, Offer, Step, Turn, Urgency};
pub(crate) use files::{OpenFiles, SPARE_FILES, SegmentFile};
pub(crate) use finding::Finding;
pub(crate) use layout::{
    CUT_SNAPSHOT_PREFIX, META_NAME, REGISTERED_NAME, RESERVE_NAME, START_SNAPSHOT_NAME,
    aborted_name, any_segment_of, compacted_name, cut_snapshot_name, index_name, is_compacted_name,
    journal_index, journal_name, root_of, segment_name, segment_of, snapshot_name,
};
pub use layout::{Layout, UNKNOWN_LOGS};
pub(crate) use lossy::LossyReader;
pub(crate) use read_buffers::{ReadBuffers, ReadKind};
pub(crate) use reserve::{Reserve, shrink_file};
pub(crate) use salvage::{Salvaged, confirm_damage};
pub(crate) use space::{Space, Uncovered};
pub use space::{SpaceLevel, active_segment_share};
pub(crate) use unreadable::{
    check_disk, read_block, read_dispensable, read_prefix, readable_len, retry_bad_blocks,
    unless_unreadable, unreadable_records,
};
