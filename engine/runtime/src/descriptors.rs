//! Descriptors: how many the process may have, and waiting for one.
//!
//! A process without a free descriptor, or a kernel without memory for one, says nothing of a disk. So
//! whatever opens something here waits until it can, and fails for other reasons alone. Who keeps files
//! open for later hears of it by [`descriptors_ran_out`], and closes some.
//!
//! No wait holds a descriptor: what opens two lets go of the first before it tries again.

use std::io;
use std::time::Duration;

/// What one open [`crate::File`] takes; the first synced write adds one, and so does the first cached one.
///
/// A direct descriptor, and a buffered one for its readers.
pub const FILE_DESCRIPTORS: u64 = 2;

/// What a shard takes besides the files that its user opens: rings, timers, its poller, its helper
/// threads' short work, files that consumers read directly.
pub const SHARD_DESCRIPTORS: u64 = 64;

/// How long an opening waits before it is tried again: doubled from the first to the last. What is closed
/// in answer is closed in the shard's next turn.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The numbers of the errors that say so. *Source*: errno(3), open(2).
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// Waits until something on this shard, from this call on, finds no descriptor to open a file with.
pub async fn descriptors_ran_out() {
    ambient!(shortages()).counted.changed().await;
}

/// Opens something, as often as it takes to have a descriptor for it.
///
/// *Errors*: every other one, at once.
pub(crate) async fn opening<T>(open: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    let mut pause = PAUSE_MIN;
    loop {
        match open().await {
            Err(error) if is_shortage(&error) => {
                let shortages = ambient!(shortages());
                if shortages.warning.is_due(crate::now()) {
                    tracing::warn!(%error, "the limit on open files is reached: closing files that are not in use");
                }
                shortages.counted.update(|count| *count += 1);
            }
            result => return result,
        }
        crate::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Returns whether there was no descriptor, or no memory for one.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENOMEM | ENFILE | EMFILE))
}
