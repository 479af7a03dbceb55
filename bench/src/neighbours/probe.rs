//! The probe: single records in an open loop, and ApiVersions requests on a second connection. The
//! records show what a user feels, and the requests how long the broker was busy, without the disk.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use client::admin;
use serde::Serialize;

use super::site::{Role, Site};
use super::turns::{Snapshot, Turns};
use crate::connection::Connection;
use crate::error::Error;
use crate::latency::{Latencies, Percentiles};
use crate::observed::Observed;
use crate::pacer::{SLIP_MAX, Schedule, Slip};
use crate::tally::Window;
use crate::workload::{Rate, Workload};
use crate::{clock, interrupt};

const RATE: NonZeroU32 = NonZeroU32::new(500).unwrap();
const REPLICAS_MAX: NonZeroU16 = NonZeroU16::new(3).unwrap();

/// The responses to this many ApiVersions requests fit into the buffer of a socket.
const BURST_MAX: u64 = 64;

/// One run of the probe.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Run {
    pub(super) produce: Percentiles,
    /// Absent if the connection failed, as it does in a restart.
    pub(super) api_versions: Option<Percentiles>,
    pub(super) slip: Slip,
    #[serde(flatten)]
    pub(super) observed: Observed,
    pub(super) turns: Option<Turns>,
    /// The amount of the neighbour's work, and the time that it took.
    pub(super) work: f64,
    pub(super) work_s: f64,
}

pub(super) fn alone(site: &Site<'_>) -> Result<Run, Error> {
    beside(site, |_| Ok(0.0))
}

/// Runs the probe. After a second of warm-up, `work` starts on its own thread, and finally returns
/// the amount that it has done.
pub(super) fn beside(
    site: &Site<'_>,
    work: impl FnOnce(Window) -> Result<f64, Error> + Send,
) -> Result<Run, Error> {
    let seconds = NonZeroU32::from(site.options.seconds);
    let workload = Workload {
        rate: Rate::PerSecond(RATE),
        replication_factor: REPLICAS_MAX,
        // The engine does not report the end of its own warm-up.
        warm_up: 0,
        duration: seconds.saturating_add(1),
        ..Workload::default()
    };
    let probed = site.create(&workload)?;
    let connection = site.connection()?;
    let snapshot = || {
        site.options
            .metrics()
            .as_ref()
            .map(Snapshot::take)
            .transpose()
    };
    let slip_max = site.options.slip_max.map_or(SLIP_MAX, |it| it.0);
    let before = snapshot()?;
    let mut latencies = Latencies::new();
    thread::scope(|scope| {
        let (start_work, work_starts) = mpsc::channel::<Window>();
        let (start_pings, pings_start) = mpsc::channel();
        let pings = scope.spawn(move || ping(connection, pings_start.recv().ok()?));
        let worker = scope.spawn(move || {
            let window = work_starts.recv().map_err(|_| Error::NothingMeasured)?;
            work(window).map(|amount| (amount, clock::now().since(window.start)))
        });
        let mut waiting = vec![start_work, start_pings];
        let outcome = site.produce(&probed.topic, &workload, Role::Probe, |second| {
            if waiting.is_empty() {
                latencies.merge(&second.acked.latencies);
            }
            let duration = Duration::from_secs(seconds.get().into());
            let window = Window::new(clock::now(), Duration::ZERO, duration);
            let sent = waiting.drain(..).try_for_each(|it| it.send(window));
            sent.map_err(|_| Error::ThreadPanicked)
        })?;
        drop(waiting);
        let (work, took) = worker.join().map_err(|_| Error::ThreadPanicked)??;
        if latencies.count() == 0 {
            return Err(Error::NothingMeasured);
        }
        let api_versions = pings.join().map_err(|_| Error::ThreadPanicked)?;
        // A restart resets the metrics.
        let snapshots = before.zip(snapshot()?).filter(|_| api_versions.is_some());
        Ok(Run {
            produce: latencies.percentiles(),
            api_versions,
            slip: outcome.slips.slip_within(slip_max),
            observed: outcome.observed,
            turns: snapshots.and_then(|(before, after)| after.since(&before)),
            work,
            work_s: took.as_secs_f64(),
        })
    })
}

fn ping(mut connection: Connection, window: Window) -> Option<Percentiles> {
    let schedule = Schedule {
        start: window.start,
        rate_per_second: RATE,
    };
    let request = admin::describe_features();
    let mut latencies = Latencies::new();
    let mut free_at = window.start;
    let mut index = 0;
    // Requests that became due during a wait are sent together, so that a long round trip does not
    // build a queue.
    while schedule.due(index) < window.end && !interrupt::is_set() {
        clock::sleep_until(schedule.due(index));
        let late = schedule.count_within(free_at.min(window.end).since(window.start));
        let burst = index..late.clamp(index + 1, index + BURST_MAX);
        index = burst.end;
        burst
            .clone()
            .try_for_each(|_| connection.send(&request))
            .ok()?;
        for sent in burst {
            connection.receive(|_| Ok(())).ok()?;
            free_at = clock::now();
            latencies.record(free_at.since(schedule.due(sent)));
        }
    }
    Some(latencies.percentiles())
}

/// Calls `step` once in each `interval` until the window ends, and sums the amounts of its work.
pub(super) fn paced(
    window: Window,
    interval: Duration,
    mut step: impl FnMut() -> Result<f64, Error>,
) -> Result<f64, Error> {
    give_way();
    let mut due = window.start;
    let mut work = 0.0;
    loop {
        work += step()?;
        interrupt::check()?;
        due = due.after(interval);
        clock::sleep_until(due.min(window.end));
        if clock::now() >= window.end {
            return Ok(work);
        }
    }
}

/// Lowers the priority of this thread and of those that it starts, so that a neighbour's client
/// does not delay the probe. If that fails, the delay shows up in the slip.
pub(super) fn give_way() {
    rustix::process::nice(10).unwrap_or_default();
}
