//! The batches that went straight to their segments last, kept for readers at the end of their logs.
//!
//! Such batches leave the tail as soon as they are acknowledged, which is before most consumers and some followers
//! have asked for them.

use std::collections::VecDeque;

use types::{Incarnation, Offset};

use crate::tail::TailBatch;

/// Identifies the content of a log. It changes with each truncation and compaction, so stale
/// entries in [`Recent`] never have to be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) incarnation: Incarnation,
    pub(crate) truncations: u32,
    pub(crate) edition: u64,
}

/// The most recent directly written batches of a store's logs, oldest first, cached for readers at
/// the end of a log.
///
/// Such batches leave the tail as soon as they are acknowledged, which is before most consumers and
/// some followers have fetched them.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    runs: VecDeque<(Content, Vec<TailBatch>)>,
    size: u64,
}

impl Recent {
    /// Adds a run, and evicts the oldest ones until at most `size_max` bytes remain.
    pub(crate) fn push(&mut self, content: Content, run: Vec<TailBatch>, size_max: u64) {
        self.size += size_of(&run);
        self.runs.push_back((content, run));
        while let Some((_, oldest)) = self.runs.pop_front_if(|_| self.size > size_max) {
            self.size -= size_of(&oldest);
        }
    }

    pub(crate) fn memory(&self) -> u64 {
        self.size
    }

    /// Returns the rest of the run that contains `offset`, starting with that offset's batch.
    pub(crate) fn from(&self, content: Content, offset: Offset) -> Option<&[TailBatch]> {
        let mut runs = self.runs.iter().filter(|(of, _)| *of == content);
        runs.find_map(|(_, run)| {
            let (_, rest) = run.split_at(run.partition_point(|batch| batch.next <= offset));
            (rest.first()?.first <= offset).then_some(rest)
        })
    }
}

fn size_of(run: &[TailBatch]) -> u64 {
    run.iter().map(|batch| batch.room().memory()).sum()
}
