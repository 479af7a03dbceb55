//! The journal of a shard: one sync per round for all its logs.
//!
//! ```text
//!  journal-0   head | chunk | chunk | chunk ...            each chunk: one round
//!  journal-1   head | chunk | ...                          chunk: frames of many logs
//!  journal-2   (free: everything in it is in the segments, and a later head says so)
//! ```
//!
//! The files are written with zeros once and overwritten for ever, so that a sync has no metadata
//! to write. Rules, with the place that keeps each:
//!
//! 1. A head or chunk has the next number of one sequence, and the secret of its run; what does not
//!    continue it is the end (`run`, `frame`, `chunk`, recovery).
//! 2. A file's head is written alone, after everything before is synced, and synced before anything
//!    follows (`ring`). So only the newest file can have a torn tail.
//! 3. A file is overwritten only after its frames are in synced segments (`checkpoint`) and a synced
//!    head in another file says that it is not needed (`ring`).
//! 4. Waiters are told after the sync that covers them (`round`).
//! 5. Batches that are written only once are in their segment, synced, before their frame is placed
//!    (`segment::direct`).

mod checkpoint;
mod chunk;
mod deferred;
mod draft;
mod grow;
mod head;
mod read;
mod ring;
mod round;
mod version_1;

pub(crate) use checkpoint::{
    checkpoint_log, checkpoint_logs, fail_stranded, is_stranded, run_checkpoints,
};
pub(crate) use chunk::{CHUNK_HEADER_SIZE, ChunkHeader};
pub(crate) use grow::{make_file, run_growth};
pub(crate) use head::{HEADERS_SIZE, Head, JOURNAL_VERSION, NoHead, head_size};
pub(crate) use read::{
    announced_head_size, chunk_alignment, first_chunk, next_places, read_chunk_header, read_frames,
    read_head,
};
pub(crate) use ring::{FoundFile, Journal, JournalFile};
pub(crate) use round::{chunk_size_max, run_rounds};
