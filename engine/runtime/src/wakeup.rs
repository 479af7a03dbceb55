//! Lets any thread wake a task.

use std::task::Waker;

backend_enum! { WakeupBackend of Wakeup }

/// A signal for one task of this shard. Unlike the task's own waker, it works from any thread, and
/// also ends the shard's sleep.
pub struct Wakeup(WakeupBackend);

impl Wakeup {
    /// Returns the waker that sets the signal, at the cost of a system call. It may outlive `self`.
    pub fn waker(&self) -> Waker {
        on_backend!(&self.0, WakeupBackend, wakeup => wakeup.waker())
    }

    /// Waits until the signal is set, and clears it. This is cancel-safe.
    pub async fn wait(&self) {
        on_backend!(&self.0, WakeupBackend, wakeup => wakeup.wait().await);
    }
}

impl Default for Wakeup {
    fn default() -> Self {
        Self(dispatch!(WakeupBackend => Wakeup::default()))
    }
}
