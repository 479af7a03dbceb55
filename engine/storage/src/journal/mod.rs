//! The journal of a shard, which makes the appends to all its logs durable with one sync per round.
//!
//! ```text
//!  journal-0   head | chunk | chunk | chunk ...            each chunk: one round
//!  journal-1   head | chunk | ...                          chunk: frames of many logs
//!  journal-2   (free: its data is in the segments, and a later head records that)
//! ```
//!
//! The files are filled with zeros once and then overwritten repeatedly, so that a sync has no
//! metadata to write. The rules, with the modules that enforce them:
//!
//! 1. Every head and chunk carries the next sequence number and the secret of its run. The journal
//!    ends at the first one that does not (`format::run`, `chunk`, recovery).
//! 2. A head is written on its own, after everything before it is synced, and is synced before
//!    anything follows it (`ring`). Only the newest file can therefore have a torn tail.
//! 3. A file is overwritten only after its frames are in synced segments (`checkpoint`), and a
//!    synced head or chunk in another file has marked it as obsolete (`ring`).
//! 4. Waiters are woken only after the sync that covers their data (`round`).
//! 5. Directly written batches are synced in their segment before their frame is staged
//!    (`segment::direct`).
//! 6. A chunk is also durable once a copy is synced in another shard's journal, if all earlier chunks
//!    are durable (`disk::exchange`). Until its own journal has it, that shard repeats the copy in the
//!    first chunk after each head (`round`). Rules 2 and 3 count only a journal's own syncs.
//! 7. A head says how far every journal of the directory is synced (`ring`). It thus replaces the copies
//!    that are no longer repeated with the proof that their owners' writes were not torn.
//! 8. Once a head is synced, the previous file gets its counter (`seal`). No chunk after that head is
//!    durable earlier, so recovery notices the loss of a newest file that has durable chunks.
//! 9. Records are overwritten with zeros once they are old, if their file is free or they are beyond its
//!    last chunk (`erase`). Only a file without records has the head of an unused one.
//! 10. After a pause, a chunk without records follows the last one, and proves its sync (`pause`).

mod align;
mod checkpoint;
mod chunk;
mod close;
mod copies;
mod draft;
mod encode;
mod erase;
mod grow;
mod guard;
mod head;
mod kept;
mod offered;
mod pause;
mod read;
mod remains;
mod ring;
mod round;
mod seal;
mod version_1;

pub(crate) use align::NO_LOG;
pub(crate) use checkpoint::{
    checkpoint_log, checkpoint_logs, fail_journal, has_failed_before_checkpoint, run_checkpoints,
};
pub(crate) use chunk::{CHUNK_HEADER_SIZE, ChunkHeader};
pub(crate) use close::close_journal;
pub(crate) use copies::{ChunkCopy, read_copies};
pub(crate) use encode::{chunk_size_max, small_file_room};
pub(crate) use erase::{is_erased, run_erasures};
pub(crate) use grow::{FILES_MIN, make_file, run_growth};
pub(crate) use guard::{OFFER_GUARD_NAME, remove_guard};
pub(crate) use head::{HEADERS_SIZE, Head, head_size, refused_head};
pub(crate) use kept::{GUARD_NAME, kept_index};
pub(crate) use pause::watch_pauses;
pub(crate) use read::{
    announced_head_size, chunk_alignment, first_chunk, next_positions, read_chunk_header,
    read_frames, read_head,
};
pub(crate) use remains::Remains;
pub(crate) use ring::{Journal, JournalFile};
pub(crate) use round::run_rounds;
