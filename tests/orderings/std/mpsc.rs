//! Channels with one sender that promise as little as possible: each side may miss the other's
//! latest step, unless something else orders them. Loom's own channels never do that.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
pub use std::sync::mpsc::{SendError, TryRecvError, TrySendError};
use std::sync::{Arc, Mutex};

use loom::sync::atomic::AtomicUsize;

pub struct Sender<T>(Arc<Queue<T>>);
pub struct SyncSender<T>(Sender<T>);
pub struct Receiver<T>(Arc<Queue<T>>);

struct Queue<T> {
    sent: AtomicUsize,
    received: AtomicUsize,
    /// Loom does not see this lock, so it orders nothing.
    items: Mutex<VecDeque<T>>,
}

pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let queue = Arc::new(Queue {
        sent: AtomicUsize::new(0),
        received: AtomicUsize::new(0),
        items: Mutex::default(),
    });
    (Sender(Arc::clone(&queue)), Receiver(queue))
}

/// Holds one item whatever the capacity, so that a short model fills it.
pub fn sync_channel<T>(_capacity: usize) -> (SyncSender<T>, Receiver<T>) {
    let (sender, receiver) = channel();
    (SyncSender(sender), receiver)
}

impl<T> Sender<T> {
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        self.0.items.lock().unwrap().push_back(item);
        self.0.sent.fetch_add(1, Release);
        Ok(())
    }
}

impl<T> SyncSender<T> {
    pub fn try_send(&self, item: T) -> Result<(), TrySendError<T>> {
        let queue = &self.0.0;
        if queue.sent.load(Relaxed) > queue.received.load(Acquire) {
            return Err(TrySendError::Full(item));
        }
        Ok(self.0.send(item)?)
    }
}

impl<T> Receiver<T> {
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        if self.0.received.load(Relaxed) == self.0.sent.load(Acquire) {
            return Err(TryRecvError::Empty);
        }
        let item = self.0.items.lock().unwrap().pop_front();
        self.0.received.fetch_add(1, Release);
        Ok(item.unwrap())
    }
}
