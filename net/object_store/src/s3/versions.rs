//! Remembers the versions of claims and probes in a versioned bucket.
//!
//! A plain deletion leaves a noncurrent version and a delete marker there. For the claim, that
//! would add thousands of them each day to a prefix that every node lists. Deleting the version
//! leaves nothing. Objects with records are never deleted so, because their versions are backups.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A claim is deleted two renewals after its upload.
const REMEMBERED_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Versions(Mutex<State>);

#[derive(Default)]
struct State {
    /// The keys with their versions, oldest first.
    remembered: VecDeque<(String, String)>,
    /// Whether the store has denied the deletion of a version, which is then not tried again.
    is_denied: bool,
}

impl Versions {
    pub(super) fn remember(&self, key: &str, version: &str) {
        let remembered = &mut self.state().remembered;
        if remembered.len() == REMEMBERED_MAX {
            remembered.pop_front();
        }
        remembered.push_back((key.to_owned(), version.to_owned()));
    }

    pub(super) fn take(&self, key: &str) -> Option<String> {
        let mut state = self.state();
        let index = state.remembered.iter().position(|it| it.0 == key)?;
        let (_, version) = state.remembered.remove(index)?;
        (!state.is_denied).then_some(version)
    }

    pub(super) fn deny(&self) {
        self.state().is_denied = true;
    }

    pub(super) fn is_denied(&self) -> bool {
        self.state().is_denied
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
