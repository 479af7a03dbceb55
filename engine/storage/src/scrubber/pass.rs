//! Runs the scrubber's passes over the logs of a store, in the order of their incarnations.

use std::sync::Arc;
use std::time::Duration;

use types::{Incarnation, Monotonic, Offset, TimestampMs};

use super::pace::{ScrubberOptions, Step};
use super::progress::{Checked, Progress};
use super::saved::SavedScrubs;
use crate::error::{Offline, ReadError};
use crate::metrics::ScrubberMetrics;
use crate::mutants::{self, Mutant};
use crate::segment::VerifiedPiece;
use crate::store::ShardStore;

/// A restart repeats about this much of a pass.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

const BEGINNING: (Incarnation, Offset) = (Incarnation(0), Offset::ZERO);

/// Checks all logs of a store once per period, until the store goes offline. Damage becomes the
/// fault of its log ([`crate::Log::fault`]).
pub async fn run_scrubber(store: ShardStore, options: ScrubberOptions, saved: Arc<SavedScrubs>) {
    if store.offline().is_none() {
        let scrubbing = async { Scrubber::resume(&store, options, &saved).run().await };
        runtime::race(store.shared().until_offline(), Box::pin(scrubbing)).await;
    }
}

struct Scrubber<'a> {
    store: &'a ShardStore,
    options: ScrubberOptions,
    progress: Progress,
    saved_at: Monotonic,
    /// The number of bytes that the pass has yet to read.
    remaining: u64,
}

/// The part of a log that a pass checks. Later records are left to the next pass, because a log may
/// grow faster than the scrubber reads.
struct Part {
    log: Incarnation,
    from: Offset,
    until: Offset,
    size: u64,
}

impl<'a> Scrubber<'a> {
    fn resume(store: &'a ShardStore, options: ScrubberOptions, saved: &SavedScrubs) -> Self {
        let now = runtime::wall_clock();
        let resumed = saved.resume(
            store.shared().shard,
            options.shards,
            now,
            &incarnations(store),
        );
        Self {
            store,
            options,
            progress: resumed.unwrap_or(Progress {
                shards: options.shards,
                started: now,
                completed: None,
                next: Some(BEGINNING),
            }),
            saved_at: runtime::now(),
            remaining: 0,
        }
    }

    async fn run(mut self) {
        self.publish();
        runtime::sleep(self.options.start_delay()).await;
        // The file describes the logs that this shard had in the last run, and others now move on.
        self.save().await;
        loop {
            if let Some(next) = self.progress.next
                && self.pass(next).await
            {
                self.progress.next = None;
                self.progress.completed = Some(runtime::wall_clock());
                self.save().await;
                self.count(|metrics| metrics.passes += 1);
                self.publish();
            }
            runtime::sleep(self.options.period.saturating_sub(self.age())).await;
            self.progress.started = runtime::wall_clock();
            self.progress.next = Some(BEGINNING);
            self.publish();
        }
    }

    /// Returns whether everything was checked. What cannot be read is retried until the period ends.
    async fn pass(&mut self, next: (Incarnation, Offset)) -> bool {
        let mut parts = self.plan(next).await;
        loop {
            let mut failed = Vec::new();
            for part in parts {
                self.check(part, &mut failed).await;
            }
            if failed.is_empty() || self.age() >= self.options.period {
                return failed.is_empty();
            }
            runtime::sleep(self.options.start_delay().max(RETRY_DELAY_MIN)).await;
            parts = failed;
        }
    }

    /// Lists what is on disk from a log and an offset on.
    async fn plan(&mut self, (first, offset): (Incarnation, Offset)) -> Vec<Part> {
        let mut parts = Vec::new();
        let store = self.store.clone();
        let mut logs = store.walk();
        while let Some(log) = logs.next().await {
            let incarnation = log.id().incarnation;
            let from = if mutants::is_on(Mutant::ScrubberSkipsClosedSegments) {
                log.core.state.borrow().written_at.segment
            } else if incarnation == first {
                offset
            } else {
                Offset::ZERO
            };
            let until = log.positions().written;
            if incarnation >= first && from < until {
                let began = runtime::now();
                // The check of the log reports the error.
                let size = log.size_on_disk_from(from).await.unwrap_or(0);
                self.remaining += size;
                parts.push(Part {
                    log: incarnation,
                    from,
                    until,
                    size,
                });
                self.rest(began, 0).await;
            }
            runtime::yield_if_due().await;
        }
        parts
    }

    /// Checks a part, and adds the ranges that must be tried again to `failed`.
    async fn check(&mut self, part: Part, failed: &mut Vec<Part>) {
        let of_later_parts = self.remaining - part.size;
        let mut from = part.from;
        while from < part.until
            && let Some(log) = self.store.log(part.log)
        {
            let began = runtime::now();
            let piece = log.verify(from).await;
            if matches!(piece, Err(ReadError::Offline(Offline::Removed))) {
                break;
            }
            let piece = piece.as_ref().ok();
            let size = piece.map_or(0, |it| it.size);
            // A log that was truncated may end before the part does.
            let until = piece
                .filter(|it| it.next > from)
                .map_or(part.until, |it| it.next);
            self.count(|metrics| {
                metrics.read_bytes += size;
                metrics.errors += u64::from(piece.is_none_or(|it| it.damage.is_some()));
            });
            if piece.is_none_or(VerifiedPiece::has_io_error) {
                failed.push(Part {
                    log: part.log,
                    from,
                    until,
                    size: 0,
                });
            }
            from = until;
            self.remaining = self.remaining.saturating_sub(size).max(of_later_parts);
            // A restart must not forget what has failed.
            if failed.is_empty() {
                self.progress.next = Some((part.log, from));
            }
            if began.since(self.saved_at) >= SAVE_INTERVAL {
                self.save().await;
            }
            self.rest(began, size).await;
        }
        self.remaining = of_later_parts;
    }

    async fn rest(&self, began: Monotonic, size: u64) {
        self.publish();
        let step = Step {
            size,
            took: runtime::now().since(began),
            remaining: self.remaining,
            age: self.age(),
        };
        let rates = &self.store.shared().rates;
        let mut options = self.options;
        if let Some(rates) = rates.get() {
            options.bytes_per_second_max = rates.scrubber;
        }
        runtime::race(runtime::sleep(options.rest(step)), rates.changed()).await;
    }

    /// Returns the time since the start of the latest pass.
    fn age(&self) -> Duration {
        let TimestampMs(now) = runtime::wall_clock();
        let ms = now.saturating_sub(self.progress.started.0);
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    async fn save(&mut self) {
        let shared = self.store.shared();
        let directory = shared.layout.journal(shared.shard);
        let checked = Checked::of(self.progress, &incarnations(self.store));
        // An error only makes a restart repeat more. The journal notices a disk that has failed.
        if let Err(error) = self.progress.write(checked, &directory).await {
            tracing::debug!(%error, "cannot save the progress of the scrubber");
        }
        self.saved_at = runtime::now();
    }

    fn publish(&self) {
        let due = self.options.due(self.progress.started);
        self.count(|metrics| {
            metrics.remaining_bytes = self.remaining;
            metrics.completed_at = self.progress.completed;
            // After an incomplete pass, the next one is overdue from its start.
            metrics.due_at = self.progress.next.map(|_| metrics.due_at.unwrap_or(due));
        });
    }

    fn count(&self, change: impl FnOnce(&mut ScrubberMetrics)) {
        let shared = self.store.shared();
        shared.count(|counters| change(&mut counters.scrubber));
    }
}

fn incarnations(store: &ShardStore) -> Vec<Incarnation> {
    store.logs().iter().map(|it| it.id().incarnation).collect()
}
