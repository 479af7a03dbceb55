//! `groups join` starts many groups at once, as after a restart of the clients or the broker.
//!
//! All groups have the same due time, so latencies include the generator's own time to send. Each
//! thread sends the requests of all its groups before it reads any response. Connections are opened
//! beforehand.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::args;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::report::{Environment, Since};
use crate::threads;

use super::coordinator;
use super::phase::{Phase, RebalanceStats};
use super::worker::{self, Worker};

#[derive(Debug, Serialize)]
struct Report {
    work: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    options: Value,
    environment: Environment,
    latency_since: Since,
    #[serde(flatten)]
    phase: Phase,
}

pub(crate) fn run(options: &args::Join) -> Result<(), Error> {
    let broker = &options.target.broker;
    let names = coordinator::names("join", options.groups.get());
    coordinator::wait_until_ready(&mut Connection::open(broker)?, &names)?;
    let workers = Worker::connect_all(broker, &names, options.members.get())?;
    let (workers, phase) = join(workers, &options.target)?;
    worker::leave_all(workers)?;
    coordinator::delete(&mut Connection::open(broker)?, &names)?;
    let report = Report {
        work: "groups-join",
        label: options.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        latency_since: Since::Due,
        phase,
    };
    options.target.print(&report)
}

/// Joins all groups at once, with one thread per worker.
pub(crate) fn join(
    workers: Vec<Worker>,
    target: &args::Target,
) -> Result<(Vec<Worker>, Phase), Error> {
    let probe = target.probe();
    let first = probe.sample()?;
    let due = clock::now();
    let join = |mut worker: Worker| {
        let stats = worker.join(due)?;
        Ok((worker, stats))
    };
    let (joined, ()) = threads::run(workers, join, || Ok(()))?;
    let last = probe.sample()?;
    let (workers, stats): (Vec<_>, Vec<_>) = joined.into_iter().unzip();
    let mut sum = RebalanceStats::new(due);
    for stats in &stats {
        sum.merge(stats);
    }
    Ok((workers, sum.phase(&first, &last)))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.work, self.phase)
    }
}
