//! Seals a full journal file: its headers get the counter of the next file's head (rule 8).
//!
//! Without a seal, a journal that has lost its newest file would look like one that never began it.

use std::io;
use std::rc::Rc;

use runtime::{Queue, Task, Watch};
use types::BLOCK_SIZE;

use super::head::sealed_header;
use super::ring::JournalFile;
use crate::disk::fs;
use crate::mutants::{self, Mutant};
use crate::shared::Shared;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Writing,
    /// The header is synced, or the disk has no space for it.
    Done,
    Failed,
}

/// The seal of the previous file, which is written beside the first rounds of the current one.
pub(super) struct Seal {
    /// The state of the first header. Acknowledgements wait only for that one.
    state: Rc<Watch<State>>,
    writes: Option<Task<()>>,
}

impl Seal {
    pub(super) fn new() -> Self {
        Self {
            state: Rc::new(Watch::new(State::Done)),
            writes: None,
        }
    }

    /// Starts to seal a file. The head with the counter `next` must be synced, or a power failure
    /// would look like its loss.
    pub(super) fn begin(
        &mut self,
        shared: Rc<Shared>,
        previous: Rc<JournalFile>,
        header: &[u8],
        next: u64,
    ) {
        assert!(self.writes.is_none());
        if mutants::is_on(Mutant::FullFileNotSealed) {
            return;
        }
        let header = sealed_header(header, shared.shard, next);
        let state = Rc::clone(&self.state);
        state.set(State::Writing);
        previous.is_busy.set(true);
        self.writes = Some(runtime::spawn(Queue::Latency, async move {
            // One header follows the other, so that a crash can tear only one.
            for position in [0, BLOCK_SIZE] {
                (shared.layout.budget()).add_synced_write(runtime::now(), BLOCK_SIZE);
                let block = fs::padded(&header);
                match previous.file.write_at_synced(block, position).await {
                    Ok(()) => state.set(State::Done),
                    // The journal must go on, or nothing could be deleted.
                    Err(error) if runtime::is_disk_full(&error) => {
                        tracing::warn!(path = %previous.path.display(), %error, "the disk is full: the next start may not notice a missing journal file");
                        state.set(State::Done);
                        break;
                    }
                    Err(error) => {
                        shared.fail("journal seal", &error);
                        state.set(State::Failed);
                        break;
                    }
                }
            }
            previous.is_busy.set(false);
        }));
    }

    pub(super) fn is_done(&self) -> bool {
        self.state.get() == State::Done
    }

    /// Waits until the chunks of the current file may count as durable.
    pub(super) fn wait(&self) -> impl Future<Output = io::Result<()>> + use<> {
        let state = Rc::clone(&self.state);
        async move {
            if state.wait_until(|it| *it != State::Writing).await == State::Failed {
                return Err(io::Error::other("the previous file could not be sealed"));
            }
            Ok(())
        }
    }

    /// Waits for both headers, after which the file may be reused.
    pub(super) async fn finish(&mut self) {
        if let Some(writes) = self.writes.take() {
            writes.await;
        }
    }
}
