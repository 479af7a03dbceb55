//! Data directories: their ownership, format version and lock, and the logs and journals that they
//! contain.
//!
//! The files are described in docs/formats/data_directory.md.

mod data_dir;
mod data_dirs;
mod directories;
mod list;
mod meta;
mod origin;
mod rebuild;
mod sole_leaders;
mod times;

pub use data_dir::{DataDir, UNKNOWN_LOGS_HINT};
pub use data_dirs::DataDirs;
pub use rebuild::{find_old_logs, has_old_log};
pub use times::{SavedAppendTimes, StoredAppendTime, last_clock};
