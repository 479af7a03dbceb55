//! Operations that a disk has not completed yet, whether or not anyone still waits for them.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The pending operations, oldest first. Each is pending for as long as its token exists.
pub(crate) struct Pending<T>(Mutex<Vec<Weak<T>>>);

impl<T> Pending<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(crate) fn begin(&self, operation: T) -> Arc<T> {
        let token = Arc::new(operation);
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&token));
        token
    }

    pub(crate) fn oldest(&self, matches: impl Fn(&T) -> bool) -> Option<Arc<T>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).find(|it| matches(it))
    }
}
