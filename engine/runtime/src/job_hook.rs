//! Lets the program's allocator do its upkeep on helper threads.

use std::sync::OnceLock;

static HOOK: OnceLock<fn()> = OnceLock::new();

/// Makes helper threads call `hook` before each job that returns a result to a shard. Only the first
/// call has an effect. The simulator has no helper threads, and ignores it.
pub fn before_helper_jobs(hook: fn()) {
    HOOK.get_or_init(|| hook);
}

/// Calls the hook, if there is one.
pub(crate) fn run() {
    if let Some(hook) = HOOK.get() {
        hook();
    }
}
