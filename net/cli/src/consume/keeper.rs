//! Keeps a group's member alive from a second thread, while the first one waits for its output.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use crate::failure::Failure;

/// The pause between two turns of the second thread.
const INTERVAL: Duration = Duration::from_millis(50);

/// A member that two threads drive. The first must not lock it while it writes any output.
pub(super) struct Kept<M>(Mutex<M>);

impl<M: Send> Kept<M> {
    /// Runs `work`, and calls `keep_alive` now and then while the member is not locked.
    pub(super) fn run(
        member: M,
        keep_alive: fn(&mut M),
        work: impl FnOnce(&Self) -> Result<(), Failure>,
    ) -> (M, Result<(), Failure>) {
        let kept = Self(Mutex::new(member));
        let result = thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            let shared = &kept.0;
            let keep = move || {
                while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Ok(mut member) = shared.try_lock() {
                        keep_alive(&mut member);
                    }
                }
            };
            let builder = thread::Builder::new().name("heartbeat".to_owned());
            builder.spawn_scoped(scope, keep)?;
            work(&kept)
        });
        (kept.0.into_inner().expect("no thread has panicked"), result)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, M> {
        self.0.lock().expect("no thread has panicked")
    }
}
