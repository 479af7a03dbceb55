//! Descriptors, all of which are edge-triggered eventfds.

use std::sync::Arc;

use loom::sync::{Condvar, Mutex};

#[derive(Clone, Debug, Default)]
pub struct OwnedFd(Arc<(Mutex<bool>, Condvar)>);

pub type BorrowedFd<'a> = &'a OwnedFd;

pub trait AsFd {
    fn as_fd(&self) -> BorrowedFd<'_>;
}

impl AsFd for OwnedFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self
    }
}

impl OwnedFd {
    pub fn signal(&self) {
        let (has_event, changed) = &*self.0;
        *has_event.lock().unwrap() = true;
        changed.notify_one();
    }

    /// Waits for a signal since the last call. Loom reports a deadlock if none comes.
    pub fn wait(&self) {
        let (has_event, changed) = &*self.0;
        let mut has_event = has_event.lock().unwrap();
        while !std::mem::take(&mut *has_event) {
            has_event = changed.wait(has_event).unwrap();
        }
    }
}
