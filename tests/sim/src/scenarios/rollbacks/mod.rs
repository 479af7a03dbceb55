//! A rollback run: nodes return to an earlier state, while their clients keep running.
//!
//! Most runs have a standalone node. Its operator restores the whole disk, one data directory or only
//! the metadata from any earlier backup, also from one of a history that a restore has already
//! undone. The end of its metadata log is damaged, and the power fails while that log is written.
//! The other runs restore all three nodes of a cluster. The faults of a node run come in between.
//!
//! - A record is in the log when it is acknowledged, and stays until a data directory is restored.
//! - A topic that was created stays until the next rollback.
//! - No two producers get the same ID and epoch, and no two topics the same incarnation.
//! - After a restore, each partition has a leader epoch that it has never had. On a standalone node
//!   that is also its highest.

mod client;
mod run;

pub(crate) use run::run;
