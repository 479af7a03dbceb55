//! `riverrun dev --exit-with-parent`.
//!
//! The kernel's parent-death signal does not suit, because it is sent when the parent's *thread*
//! ends, and test runners start fixtures on short-lived threads.

use std::os::unix::process::parent_id;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Signal, getpid, kill_process};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Stops this process once `parent` is no longer its parent.
#[expect(clippy::disallowed_methods, reason = "the thread is not a shard")]
pub(super) fn watch(parent: u32) -> io::Result<()> {
    let builder = thread::Builder::new().name("parent".to_owned());
    let spawned = builder.spawn(move || {
        while parent_id() == parent {
            thread::sleep(POLL_INTERVAL);
        }
        stop_self();
    });
    spawned.map(drop)
}

/// Starts a clean shutdown.
pub(super) fn stop_self() {
    // A process may always signal itself.
    let _sent = kill_process(getpid(), Signal::TERM);
}
