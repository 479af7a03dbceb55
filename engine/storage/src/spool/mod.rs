//! The spool of a shard: a file in the page cache that lets batches be acknowledged before their sync
//! (decision 0075).
//!
//! ```text
//!   append ──► tail ──copy──► spool, never synced            (acknowledged)
//!               │
//!               └── held for a moment ──► journal or segment (durable, and its space is reused)
//! ```
//!
//! The spool protects a batch only from the end of the process, until the batch has taken the same path as
//! a synced one. The rules, with the modules that enforce them:
//!
//! 1. A batch is acknowledged only after its write to the spool has completed (`writer`).
//! 2. Its space is reused only once it is durable, or its log is deleted (`shared::spool`).
//! 3. A batch is not spooled while the journal lacks something that must precede it (`LogState::may_spool`).
//! 4. A replay takes a batch only if it directly continues its log, with the same number of truncations
//!    (`record`). Within a run, only one batch can do that, so old records do no harm.
//! 5. Durable records are erased within about a minute, because they may have been deleted (`writer`).

mod record;
mod writer;

pub(crate) use record::{Record, read_records};
pub(crate) use writer::{remove_spool, run_spool};

/// Releases up to 0.7.0 would lose the spooled records. They take this for a journal file of a newer format,
/// and refuse the directory.
pub(crate) const SPOOL_NAME: &str = "journal-4294967293";
