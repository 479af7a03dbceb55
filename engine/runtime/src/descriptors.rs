//! File descriptor limits, and retrying when descriptors run out.
//!
//! Running out of descriptors, or of kernel memory for them, is not a disk failure. Every open in
//! this crate therefore retries until a descriptor is available, and only fails for other reasons.
//! Code that caches open files waits on [`descriptor_shortage`] and closes some.
//!
//! No descriptor is held while waiting: code that opens two releases the first before it retries.

use std::io;
use std::time::Duration;

use crate::log_rate_limiter::LogRateLimiter;
use crate::watch::Watch;

/// The descriptors used by one open [`crate::File`]: a direct one, and a buffered one for its
/// readers.
///
/// The first synced write and the first cached write each add another.
pub const FILE_DESCRIPTORS: u64 = 2;

/// The descriptors that a shard needs for itself: rings, timers, the poller, short operations on
/// helper threads, and files opened for direct reads by consumers.
pub const SHARD_DESCRIPTORS: u64 = 64;

/// The initial backoff before an open is retried. It doubles up to the maximum. Files that are
/// dropped in response to a shortage are closed in the shard's next turn.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// Linux error numbers that indicate a shortage. See errno(3) and open(2).
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// Waits until the next time that an open on this shard runs out of descriptors.
pub async fn descriptor_shortage() {
    dispatch!(shortages()).count.changed().await;
}

/// Calls `open`, retrying with backoff while descriptors are exhausted. Any other error is returned
/// immediately.
pub(crate) async fn retry_on_shortage<T>(open: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    let mut backoff = BACKOFF_MIN;
    loop {
        match open().await {
            Err(error) if is_shortage(&error) => {
                let shortages = dispatch!(shortages());
                if shortages.warning.is_due() {
                    tracing::warn!(%error, "the limit on open files is reached: closing files that are not in use");
                }
                shortages.count.update(|count| *count += 1);
            }
            result => return result,
        }
        crate::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Returns whether an error means that descriptors, or kernel memory for them, are exhausted.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENOMEM | ENFILE | EMFILE))
}

/// Counts a shard's descriptor shortages, and limits the warnings about them.
#[derive(Debug)]
pub(crate) struct Shortages {
    count: Watch<u64>,
    warning: LogRateLimiter,
}

impl Shortages {
    pub(crate) fn new() -> Self {
        Self {
            count: Watch::new(0),
            warning: LogRateLimiter::default(),
        }
    }
}
