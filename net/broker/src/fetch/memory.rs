//! Reserves the memory of a fetch's response, and chooses how its first batch is sent.
//!
//! A fetch first reads as much as fits in the available memory. If not even the first batch fits, it
//! is sent from its file. The fetch waits for more memory only if that fails too. A tiered batch has
//! no file, and is left for the next fetch.

use std::time::Duration;

use server::{Reservation, ResponseBudget};
use types::ByteCount;

use crate::mutants::{self, Mutant};

/// The longest wait for the memory of a tiered batch, before a response goes without it.
const TIERED_WAIT_MAX: Duration = Duration::from_millis(50);

/// The memory that one response needs, as far as the attempts to read it have shown.
pub(super) struct MemoryNeed {
    /// The size of the response without its records.
    heads: ByteCount,
    /// The size of the records that the client has asked for.
    optional: ByteCount,
    first_batch: FirstBatch,
    on_shortage: OnShortage,
}

/// The first batch of a response, which is never dropped (KIP-74).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FirstBatch {
    /// The memory that it needs.
    pub(super) size: ByteCount,
    pub(super) is_tiered: bool,
}

/// What an attempt does if there is no memory for the first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnShortage {
    UseFiles,
    Wait,
}

/// The memory for one attempt.
pub(super) struct Grant {
    pub(super) memory: Reservation,
    pub(super) transfer: Transfer,
}

/// The way in which the first batch reaches the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    FromMemory,
    FromFile,
    /// The batch is tiered, and waits for the next fetch. Local batches are sent from their files.
    Postponed,
}

impl MemoryNeed {
    pub(super) fn new(heads: ByteCount, optional: ByteCount) -> Self {
        Self {
            heads,
            optional,
            first_batch: FirstBatch::default(),
            on_shortage: if mutants::is_on(Mutant::FetchWaitsForMemory) {
                OnShortage::Wait
            } else {
                OnShortage::UseFiles
            },
        }
    }

    /// Returns the memory for the first batch, which is zero until one has not fitted.
    pub(super) fn first_batch_size(&self) -> ByteCount {
        self.first_batch.size
    }

    /// Records a first batch that has not fitted, so that the next attempt has room for it.
    pub(super) fn raise(&mut self, batch: FirstBatch) {
        self.first_batch = FirstBatch {
            size: self.first_batch.size.max(batch.size),
            is_tiered: batch.is_tiered,
        };
    }

    /// Reserves the memory for the next attempt. At most one attempt uses files.
    pub(super) async fn reserve(&mut self, budget: &ResponseBudget) -> Grant {
        let whole = ByteCount(self.heads.0 + self.first_batch.size.0);
        let is_short =
            self.first_batch.size > ByteCount::ZERO && !budget.has_space_for_records(whole);
        let mut transfer = Transfer::FromMemory;
        if is_short && self.on_shortage == OnShortage::UseFiles {
            self.on_shortage = OnShortage::Wait;
            if self.first_batch.is_tiered {
                return Box::pin(self.reserve_tiered(budget, whole)).await;
            }
            transfer = Transfer::FromFile;
        }
        let needed = if transfer == Transfer::FromFile {
            self.heads
        } else {
            whole
        };
        let memory = budget.for_fetch_response(needed, self.optional).await;
        Grant { memory, transfer }
    }

    /// Waits briefly for the memory of a tiered batch, and otherwise takes only that of the heads.
    async fn reserve_tiered(&self, budget: &ResponseBudget, whole: ByteCount) -> Grant {
        let granted = budget.for_fetch_response(whole, self.optional);
        match runtime::timeout(TIERED_WAIT_MAX, granted).await {
            Ok(memory) => Grant {
                memory,
                transfer: Transfer::FromMemory,
            },
            Err(_) => Grant {
                memory: budget.for_fetch_response(self.heads, self.optional).await,
                transfer: Transfer::Postponed,
            },
        }
    }
}
