//! A rollback run: nodes return to an earlier state, while their clients keep running.
//!
//! Most runs have a standalone node. Its operator restores the whole disk, one data directory or only
//! the metadata from any earlier backup, also from one of a history that a restore has already
//! undone. The end of its metadata log is damaged, and the power fails while that log is written.
//! The other runs restore all three nodes of a cluster. A backup is an archive of the files, or a
//! snapshot of the volume, which no node can recognize. The faults of a node run come in between.
//!
//! - A record is in the log when it is acknowledged, and stays until a data directory is restored.
//! - A topic that was created stays until the next rollback.
//! - No two producers get the same ID and epoch, and no two topics the same incarnation.
//! - After a restore, each partition has a leader epoch that it has never had. On a standalone node
//!   that is also its highest.
//! - After the restore of an archive, no transactional producer from before it commits, with either
//!   version of the protocol, and no committed offset is above a new record.
//! - A committed offset stays until the next rollback.

mod client;
mod run;

pub(crate) use run::run;
