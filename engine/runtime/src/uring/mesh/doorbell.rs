//! Cross-thread wake-ups of a shard's mesh pump, and notification that a shard has stopped.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use types::ShardId;

use crate::uring::load::Load;
use crate::uring::sys;

/// The part of a shard's state that other threads can access.
#[derive(Debug)]
pub(in crate::uring) struct Doorbell {
    pub(super) bell: OwnedFd,
    pub(super) asleep: AtomicBool,
    pub(super) closed: AtomicBool,
    gone: AtomicBool,
    pub(super) load: Arc<Load>,
}

impl Doorbell {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            bell: sys::event_fd(0, 0)?,
            asleep: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            load: Arc::default(),
        })
    }

    /// Wakes the shard's mesh pump if it is asleep. The caller must publish its data first.
    pub(super) fn ring(&self) {
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::SeqCst) {
            self.kick();
        }
    }

    /// Wakes the shard unconditionally.
    pub(in crate::uring) fn kick(&self) {
        let rung = sys::event_add(self.bell.as_fd(), 1);
        rung.expect("writing to an open eventfd cannot fail");
    }

    /// Returns whether the shard has stopped.
    pub(in crate::uring) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::SeqCst)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}

/// Notifies the other shards on drop that this shard has stopped.
pub(in crate::uring) struct ExitGuard {
    pub(super) id: ShardId,
    pub(super) doorbells: Arc<[Doorbell]>,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let own = self.doorbells.get(self.id.index());
        let own = own.expect("every shard has its doorbell");
        own.closed.store(true, Ordering::SeqCst);
        own.gone.store(true, Ordering::SeqCst);
        for doorbell in &*self.doorbells {
            doorbell.ring();
        }
    }
}
