//! The metadata log: the persistent Raft state of one member of the controller quorum, in one file
//! that is read completely at startup.
//!
//! The file starts with a snapshot, followed by one unit per sync with the term, the vote, the
//! commit index and new entries. Taking a snapshot replaces the whole file. See
//! docs/formats/metadata_log.md.
//!
//! Only the last unit may be torn. An invalid unit that is followed by a valid one is damage.
//! Entries contain client data, so a unit is valid only if it has the secret of its file.

mod content;
mod earlier;
mod head;
mod log;
mod tail;
mod version_1;
mod version_2;

pub use content::{join_records, split_records};
pub use log::MetadataLog;
