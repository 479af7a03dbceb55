//! Carries the time from one run of a node to the next: the state of its clock, and the times of its
//! appends. Runs on shard 0.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use runtime::clock_jumps::{self, SavedClock};
use runtime::{Queue, Semaphore};
use storage::{Error, Layout, StoredAppendTime};

use super::services::Services;
use super::worker::Worker;
use crate::causes::with_causes;
use crate::shard::Shard;

const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// The lag of the voters' time above which a node warns, and the interval of that warning.
const LAG_MAX: Duration = Duration::from_hours(1);

/// The time for which a save waits for the shards, and a stop for its save. Either may hang.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Makes every shard doubt the time that seems to have passed since the last run.
pub(super) async fn resume_clock(node: &Worker, saved: Option<SavedClock>) {
    let Some(saved) = saved else {
        return;
    };
    let resume = move |_, _| async move { clock_jumps::resume(saved) };
    let mut gap_ms = 0;
    for reply in node
        .services
        .sharded
        .run_on_all(Queue::Latency, resume)
        .await
    {
        gap_ms = reply.await.unwrap_or(gap_ms);
    }
    if gap_ms != 0 {
        tracing::info!(
            direction = if gap_ms > 0 { "forward" } else { "backward" },
            seconds = gap_ms.unsigned_abs() / 1_000,
            "the wall clock has moved since the last run: retention and expiry ignore that for an hour, unless most voters confirm it"
        );
    }
}

/// A sole voter whose clock is behind holds retention back without a limit.
fn warn_of_lag() {
    let own = clock_jumps::own_vote().earliest(runtime::now());
    let lag_ms = own.0.saturating_sub(runtime::expiry_time().0);
    let lag = Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0));
    if lag > LAG_MAX {
        tracing::warn!(
            seconds = lag.as_secs(),
            "retention and expiry wait until the voters reach this node's time: check the clocks of both"
        );
    }
}

pub(super) struct Timekeeper {
    services: Rc<Services>,
    layout: Layout,
    /// Allows one save at a time.
    turn: Semaphore,
    is_stopped: Cell<bool>,
    /// The checksum of the append times that are on the disk.
    saved: Cell<Option<u32>>,
}

impl Timekeeper {
    /// Saves the times now and periodically. Call this once the logs are open and before they accept
    /// appends, because the next start dates the unsaved ones by the saved clock.
    pub(super) async fn start(node: &Worker, layout: &Layout) -> Rc<Self> {
        let keeper = Rc::new(Self {
            services: Rc::clone(&node.services),
            layout: layout.clone(),
            turn: Semaphore::new(1),
            is_stopped: Cell::new(false),
            saved: Cell::new(None),
        });
        keeper.save().await;
        let running = Rc::clone(&keeper);
        node.shard.tasks.spawn(Queue::Background, async move {
            loop {
                for _ in 0..LAG_MAX.as_secs() / SAVE_INTERVAL.as_secs() {
                    runtime::sleep(SAVE_INTERVAL).await;
                    running.save().await;
                }
                warn_of_lag();
            }
        });
        keeper
    }

    /// Saves the times for the last time. Call this before the shards stop.
    pub(super) async fn stop(&self) {
        let _late = runtime::timeout(WAIT_MAX, self.save()).await;
        self.is_stopped.set(true);
    }

    /// A failure only makes the next run keep things longer, and the stores report a failing disk.
    async fn save(&self) {
        let _turn = self.turn.acquire(1).await;
        if self.is_stopped.get() {
            return;
        }
        let appends = Box::pin(self.save_append_times()).await;
        let clock = (self.layout).write_clock(clock_jumps::save(), runtime::stamp_time());
        if let Err(error) = Box::pin(clock).await.and(appends) {
            let reason = with_causes(&error);
            tracing::debug!(reason, "the time could not be saved");
        }
    }

    async fn save_append_times(&self) -> Result<(), Error> {
        if let Ok(Some(times)) = runtime::timeout(WAIT_MAX, self.collect()).await {
            let saved = self.layout.write_append_times(&times, self.saved.take());
            self.saved.set(Some(saved.await?));
        }
        Ok(())
    }

    /// Returns `None` if a shard has stopped.
    async fn collect(&self) -> Option<Vec<StoredAppendTime>> {
        let collect = |shard: Rc<Shard>, _| async move {
            let mut times = Vec::new();
            for store in shard.stores()?.each() {
                times.extend(store.collect_append_times().await);
            }
            Some(times)
        };
        let mut all = Vec::new();
        for reply in self
            .services
            .sharded
            .run_on_all(Queue::Latency, collect)
            .await
        {
            all.extend(reply.await.ok()??);
        }
        Some(all)
    }
}
