//! Reads committed records, and gives access to a log's transactions.

use std::ops::ControlFlow;

use types::{ByteCount, EpochOffset, Offset, ProducerEpoch, ProducerId, Sequence};

use super::handle::Log;
use super::read::{ReadLimits, ReadResult};
use crate::error::{AppendError, ReadError};
use crate::mutants::{self, Mutant};
use crate::segment::{scan_transactions, segments_version, summary_at};
use crate::state::Appends;
use crate::transactions::{Aborted, AbortedTransaction, Doubt, OpenTransaction, Transactions};

/// One producer's transaction state in a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerTransactions {
    /// The highest epoch of the producer's batches and markers.
    pub epoch: Option<ProducerEpoch>,
    pub open: Option<OpenTransaction>,
    /// The latest decision of the producer's markers.
    pub last_decision: Option<EpochOffset>,
    /// The epoch and the last sequence of the producer's last batch, unless compaction may have
    /// removed a later one.
    pub last_batch: Option<(ProducerEpoch, Sequence)>,
}

/// The transactions that affect a range of offsets.
#[derive(Debug, Default)]
pub(crate) struct Overlapping {
    pub(crate) aborted: Vec<Aborted>,
    /// The damage that leaves the outcome of the earliest offsets unknown.
    pub(crate) doubt: Option<Doubt>,
}

impl Overlapping {
    fn add_doubts(&mut self, doubts: &[Doubt], from: Offset, until: Offset) {
        let overlapping = doubts
            .iter()
            .filter(|it| it.from < until && from < it.until);
        self.doubt = overlapping
            .copied()
            .chain(self.doubt)
            .min_by_key(|it| it.from);
    }

    /// Adds the transactions that start below `until`. Breaks if no later one can.
    fn add<'a>(
        &mut self,
        aborted: impl Iterator<Item = &'a Aborted>,
        until: Offset,
    ) -> ControlFlow<()> {
        for aborted in aborted {
            if aborted.first < until {
                self.aborted.push(*aborted);
            }
            if aborted.open_from >= until {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}

impl Log {
    /// Returns whether the log has ever had a transactional batch or a marker.
    pub fn has_transactions(&self) -> bool {
        self.core.state.borrow().has_transactions()
    }

    /// Returns the last stable offset if the log has had transactions and they are loaded.
    pub fn transactional_last_stable(&self) -> Option<Offset> {
        let state = self.core.state.borrow();
        state.transactions.first().map(|_| state.last_stable())
    }

    /// Returns whether [`Log::load_transactions`] has to read from disk.
    pub fn lacks_transactions(&self) -> bool {
        self.core.state.borrow().lacks_transactions()
    }

    /// Loads the log if its transactions are unknown. Until then, its last stable offset is the log
    /// start offset. This costs nothing for a log that has never had a transaction.
    pub async fn load_transactions(&self) -> Result<(), ReadError> {
        let is_guessed = mutants::is_on(Mutant::LastStableGuessed);
        if self.core.state.borrow().lacks_transactions() && !is_guessed {
            Box::pin(self.load()).await?;
        }
        Ok(())
    }

    /// Returns whether [`Log::load_producers`] has to read from disk.
    pub fn needs_producers_loaded(&self) -> bool {
        let state = self.core.state.borrow();
        state.needs_load() || state.lacks_transactions()
    }

    /// Loads the log if its producers or transactions are unknown.
    pub async fn load_producers(&self) -> Result<(), ReadError> {
        if self.needs_producers_loaded() {
            Box::pin(self.load()).await?;
        }
        Ok(())
    }

    /// Lists the open transactions, oldest first. Call [`Log::load_transactions`] first.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.core.state.borrow().transactions.open().collect()
    }

    /// Returns the number of open transactions, which is 0 until they are loaded.
    pub fn open_transaction_count(&self) -> usize {
        self.core.state.borrow().transactions.open_count()
    }

    /// Returns a producer's transaction state at the log end offset.
    ///
    /// Fails like an append of that producer while the log is offline, loading or being repaired.
    pub fn producer_transactions(
        &self,
        producer: ProducerId,
    ) -> Result<ProducerTransactions, AppendError> {
        self.core.check_online()?;
        let state = self.core.state.borrow();
        state.check_producers_known()?;
        let marker = state.transactions.last_marker(producer);
        let open = state.transactions.open_of(producer);
        let known = state.producers.get(producer);
        let of_batches = known.map(|it| it.epoch);
        let epoch = of_batches.max(open.map(|it| it.epoch));
        let known = known.filter(|it| !state.producers.precedes_gap(it));
        Ok(ProducerTransactions {
            epoch: epoch.max(marker.map(|it| it.epoch)),
            open,
            last_decision: marker.and_then(|it| it.decision),
            last_batch: known.and_then(|it| Some((it.epoch, it.batches.back()?.last_sequence))),
        })
    }

    /// Reads like [`Log::read_within`], but not beyond the last stable offset. Also returns the
    /// aborted transactions that overlap the batches, in the order of their markers.
    ///
    /// Fails with [`ReadError::Corrupt`] if damage may hide the marker for the batch at `from`.
    pub async fn read_committed(
        &self,
        from: Offset,
        mut limits: ReadLimits,
        memory_max: ByteCount,
    ) -> Result<(ReadResult, Vec<AbortedTransaction>), ReadError> {
        self.load_transactions().await?;
        loop {
            // Boxed, because repairs are rare.
            while self.is_unscanned_from(from) {
                Box::pin(self.rescan_transactions()).await?;
            }
            let before = segments_version(&self.core);
            limits.until = limits.until.min(self.positions().last_stable);
            let read = self.read_within(from, limits, memory_max).await?;
            // A reset makes the log forget the transactions of the batches that were just read.
            if segments_version(&self.core) != before {
                continue;
            }
            let Some(end) = read.end.filter(|_| self.has_transactions()) else {
                return Ok((read, Vec::new()));
            };
            let overlapping = Box::pin(self.overlapping(from, end)).await;
            // The list must match the batches, because compaction removes markers from both.
            if segments_version(&self.core) != before {
                continue;
            }
            let overlapping = overlapping.map_err(|error| self.record_error(error))?;
            match overlapping.doubt {
                Some(doubt) if doubt.from <= from => return Err(self.record_error(doubt.error())),
                Some(doubt) if doubt.from < limits.until => limits.until = doubt.from,
                Some(doubt) => return Err(self.record_error(doubt.error())),
                None => {
                    let listed = overlapping.aborted.iter().map(|it| AbortedTransaction {
                        producer: it.producer,
                        first: it.first,
                    });
                    return Ok((read, listed.collect()));
                }
            }
        }
    }

    /// Returns whether the transaction state may lack repaired batches at or after `from`.
    pub(super) fn is_unscanned_from(&self, from: Offset) -> bool {
        let unscanned = &self.core.state.borrow().summaries.unscanned;
        unscanned.as_ref().is_some_and(|it| from < it.end)
    }

    /// Finds the aborted transactions with a batch below `until` and a marker at or after `from`.
    /// The result is only valid if the log's segments_version is the same afterwards.
    pub(crate) async fn overlapping(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Overlapping, ReadError> {
        let mut found = Overlapping::default();
        found.add_doubts(self.core.state.borrow().transactions.doubts(), from, until);
        let mut next = from;
        while let Some(summary) = summary_at(&self.shared, &self.core, next).await? {
            found.add_doubts(&summary.doubts, from, until);
            let earlier = summary.aborted.partition_point(|it| it.marker < from);
            let flow = found.add(summary.aborted.iter().skip(earlier), until);
            if flow.is_break() || summary.open_from >= until {
                return Ok(found);
            }
            next = summary.next;
        }
        let state = self.core.state.borrow();
        // A rescan may have run into damage meanwhile.
        found.add_doubts(state.transactions.doubts(), from, until);
        let aborted = state.transactions.aborted();
        let earlier = aborted.partition_point(|it| it.marker < next);
        let _is_complete = found.add(aborted.range(earlier..), until);
        Ok(found)
    }

    /// Returns the transaction state after a truncation to `end`, which makes `segment` the active
    /// segment. The caller must block appends.
    pub(super) async fn transactions_at(
        &self,
        segment: Offset,
        end: Offset,
    ) -> Result<Transactions, ReadError> {
        let mut transactions = self.core.state.borrow().transactions.clone();
        if transactions.first().is_none() {
            return Ok(transactions);
        }
        if !transactions.can_undo_to(end) {
            return self.scan_again(Some(end), segment).await;
        }
        let reopened = summary_at(&self.shared, &self.core, segment).await?;
        let damaged_until = self.core.state.borrow().summaries.damaged_until;
        if reopened.is_some() && damaged_until > Some(self.positions().start) {
            // The summary may depend on damage that it does not list, and a snapshot would keep it.
            return self.scan_again(Some(end), segment).await;
        }
        transactions.truncate(end, reopened.as_deref());
        Ok(transactions)
    }

    /// Rebuilds the transaction state if a repair has restored batches that it does not reflect.
    pub(crate) async fn rescan_transactions(&self) -> Result<(), ReadError> {
        let (shared, core) = (&self.shared, &self.core);
        while self.is_unscanned_from(Offset::ZERO) {
            // The first permit waits for a repair that is replacing its segment, and the second
            // lets concurrent readers share one scan.
            let _segments_lock = core.locks.keep_segments().await;
            self.wait_until_open().await?;
            let _loading = core.locks.loading().await;
            let Some(unscanned) = core.state.borrow().summaries.unscanned.clone() else {
                break;
            };
            let before = segments_version(core);
            let active = core.state.borrow().active.at.segment;
            let scanned = self.scan_again(None, active).await;
            // A truncation in progress would install what it has derived from the old state.
            if segments_version(core) != before || core.state.borrow().appends != Appends::Open {
                continue;
            }
            let scanned = scanned.map_err(|error| self.record_error(error))?;
            let doubt = core.update(|state| {
                state.set_transactions(scanned);
                state.summaries.retain(|base| base < unscanned.start);
                state.summaries.unscanned = None;
                state.snapshots.expire();
                let mut doubts = state.transactions.doubts().iter().copied();
                doubts.find(|it| it.until > state.offsets.start())
            });
            shared.logs.recount_producers(core);
            // This writes the next snapshot.
            shared.queues.enqueue_write_out(core);
            if let Some(doubt) = doubt {
                // Compaction stops there, so the damage must not wait for a read to find it.
                self.record_error(doubt.error());
            }
        }
        Ok(())
    }

    /// Scans the log from its first transaction to `until`, or to its end.
    async fn scan_again(
        &self,
        until: Option<Offset>,
        active: Offset,
    ) -> Result<Transactions, ReadError> {
        let first = self.core.state.borrow().transactions.first();
        let range = (first.unwrap_or(Offset::ZERO), until);
        let (mut scanned, mut prefix) =
            scan_transactions(&self.shared, &self.core, range, active).await?;
        let state = self.core.state.borrow();
        if let Some(end) = until {
            prefix.truncate(end, &state.transactions);
        }
        prefix.finish(&mut scanned);
        let end = until.unwrap_or_else(|| state.offsets.end());
        scanned.inherit(&state.transactions, state.offsets.first_segment(), end);
        Ok(scanned)
    }
}
