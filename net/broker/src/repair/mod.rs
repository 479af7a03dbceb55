//! Repairs damaged logs from other replicas, and backs up records before a follower removes them.
//!
//! `handover` and `progress` make the decisions, and do no I/O.

mod backups;
mod completeness;
mod donors;
mod driver;
mod handover;
mod last_copy;
mod loss;
mod old_logs;
mod overtaken;
mod progress;
mod refetch_notes;
pub(crate) mod truncation;

pub(crate) use backups::{Backups, Downloads, Refetch, RemovingFollower};
pub(crate) use donors::offer_to_wire;
pub(crate) use driver::repair_logs;
pub(crate) use loss::list_lost;
pub(crate) use old_logs::{check_old_logs, watch_old_logs};
pub(crate) use progress::BackupProgress;
pub(crate) use refetch_notes::{watch_note, watch_refetch_notes};
