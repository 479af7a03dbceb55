//! Keeps releases up to 0.6.0 from replaying a journal whose last chunks may be in other journals.
//!
//! They would lose those chunks. So a shard creates a file that they refuse as too new before its
//! first offer, and removes it when its store closes.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, Task};
use types::Monotonic;

use super::head::refused_head;
use crate::disk::fs;
use crate::mutants::{self, Mutant};
use crate::shared::{Shared, health};

pub(crate) const OFFER_GUARD_NAME: &str = "journal-4294967294";

/// The pause after the file could not be created. The shard writes its own journal meanwhile.
const RETRY_AFTER: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Missing { retry_at: Monotonic },
    Creating,
    Durable,
}

pub(super) struct Guard {
    state: Rc<Cell<State>>,
    /// The last attempt. It may wait for a file descriptor, which a round must not.
    creation: Option<Task<()>>,
}

impl Guard {
    pub(super) fn new() -> Self {
        let retry_at = Monotonic::ZERO;
        Self {
            state: Rc::new(Cell::new(State::Missing { retry_at })),
            creation: None,
        }
    }

    /// Returns whether [`Self::ensure`] may be called.
    pub(super) fn is_available(&self, shared: &Shared, now: Monotonic) -> bool {
        match self.state.get() {
            State::Missing { retry_at } => now >= retry_at && !shared.space.is_full(),
            State::Creating => false,
            State::Durable => true,
        }
    }

    /// Returns whether the file is durable, and starts to create it if not.
    pub(super) fn ensure(&mut self, shared: &Rc<Shared>) -> bool {
        if self.state.get() == State::Durable || mutants::is_on(Mutant::OfferWithoutGuard) {
            return true;
        }
        self.state.set(State::Creating);
        let state = Rc::clone(&self.state);
        let shared = Rc::clone(shared);
        self.creation = Some(runtime::spawn(Queue::Latency, async move {
            let path = shared.layout.journal(shared.shard).join(OFFER_GUARD_NAME);
            let write = async || runtime::write_file_durably(&path, &refused_head()).await;
            match shared.write_optional(write).await {
                Ok(true) => state.set(State::Durable),
                Ok(false) => state.set(State::Missing {
                    retry_at: runtime::now().after(RETRY_AFTER),
                }),
                Err(error) => {
                    shared.fail("journal guard", &error);
                }
            }
        }));
        false
    }

    /// Removes the file. All chunks must be synced in the shard's own journal.
    pub(super) async fn remove(self, shared: &Shared) -> io::Result<()> {
        let Some(creation) = self.creation else {
            return Ok(());
        };
        creation.await;
        remove_guard(shared, OFFER_GUARD_NAME).await
    }
}

/// Durably removes a file that makes earlier releases refuse a journal.
pub(crate) async fn remove_guard(shared: &Shared, name: &str) -> io::Result<()> {
    let directory = shared.layout.journal(shared.shard);
    let remove = async || fs::remove_if_there(&directory.join(name)).await;
    match shared.space.try_with_reserve(remove).await {
        Ok(()) => runtime::sync_dir(&directory).await,
        Err(error) if health::is_dispensable(&error) => {
            tracing::warn!(directory = %directory.display(), %error, "earlier releases will refuse this journal until the node is started and stopped again");
            Ok(())
        }
        Err(error) => Err(error),
    }
}
