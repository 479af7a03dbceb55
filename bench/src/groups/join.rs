//! `groups join` starts many groups at once, as after a restart of the clients or the broker.
//!
//! All groups have the same due time, so latencies include the generator's own time to send. Each
//! thread sends the requests of all its groups before it reads any response. Connections are opened
//! beforehand.

use std::fmt;

use serde::Serialize;

use crate::args;
use crate::clock;
use crate::error::Error;
use crate::report::{Header, Since};
use crate::threads;

use super::coordinator::with_groups;
use super::phase::{Phase, RebalanceStats};
use super::worker::Worker;

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    latency_since: Since,
    #[serde(flatten)]
    phase: Phase,
}

pub(crate) fn run(options: &args::Join) -> Result<(), Error> {
    let (target, sizes) = (
        &options.target,
        (options.groups.get(), options.members.get()),
    );
    let phase = with_groups(&target.broker, "join", sizes, |workers| {
        join(workers, target)
    })?;
    let report = Report {
        header: options.target.header("groups-join", options)?,
        latency_since: Since::Due,
        phase,
    };
    options.target.print(&report)
}

/// Joins all groups at once, with one thread per worker.
pub(crate) fn join(workers: &mut [Worker], target: &args::Target) -> Result<Phase, Error> {
    let probe = target.probe();
    let first = probe.sample()?;
    let due = clock::now();
    let (stats, ()) = threads::run(workers, |worker| worker.join(due), || Ok(()))?;
    let last = probe.sample()?;
    let mut sum = RebalanceStats::new(due);
    for stats in &stats {
        sum.merge(stats);
    }
    Ok(sum.phase(&first, &last))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.header.work, self.phase)
    }
}
