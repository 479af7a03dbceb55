//! `groups large` starts one large group and then adds members one at a time. Each addition makes
//! every member rejoin, which is the main cost of a large group.
//!
//! Existing members send a heartbeat as soon as the new member has an ID, without waiting for a
//! heartbeat interval.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::args;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::report::{Environment, Since};
use crate::usage::{Usage, Work};

use super::coordinator;
use super::join;
use super::phase::{Phase, RebalanceStats};
use super::worker::{self, Worker};

#[derive(Debug, Serialize)]
struct Report {
    work: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    options: Value,
    environment: Environment,
    /// The duration of both phases.
    seconds: f64,
    latency_since: Since,
    /// The initial rebalance.
    join: Phase,
    /// The total of the rebalances that the added members caused.
    more: Phase,
    /// Resource usage from the start of the first phase to the end of the second.
    #[serde(flatten)]
    usage: Usage,
}

pub(crate) fn run(options: &args::Large) -> Result<(), Error> {
    let broker = &options.target.broker;
    let names = coordinator::names("large", 1);
    coordinator::wait_until_ready(&mut Connection::open(broker)?, &names)?;
    let probe = options.target.probe();
    let workers = Worker::connect_all(broker, &names, options.members.get())?;
    let first = probe.sample()?;
    let (mut workers, join) = join::join(workers, &options.target)?;
    let mut more = Vec::new();
    let before = probe.sample()?;
    for worker in &mut workers {
        for _ in 0..options.more.get() {
            worker.add_member(0, Connection::open(broker)?)?;
            more.push(worker.join_one_more(clock::now())?);
        }
    }
    let last = probe.sample()?;
    let more = sum(&more).phase(&before, &last);
    worker::leave_all(workers)?;
    coordinator::delete(&mut Connection::open(broker)?, &names)?;
    let report = Report {
        work: "groups-large",
        label: options.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        seconds: last.at.since(first.at).as_secs_f64(),
        latency_since: Since::Due,
        join,
        more,
        usage: Usage::between(&first, &last, Work::default()),
    };
    options.target.print(&report)
}

/// Sums the statistics of consecutive rebalances.
fn sum(rebalances: &[RebalanceStats]) -> RebalanceStats {
    let mut rebalances = rebalances.iter();
    let first = rebalances.next().expect("at least one member joins later");
    let mut sum = first.clone();
    rebalances.for_each(|stats| sum.merge(stats));
    sum
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, all at once: {}", self.work, self.join)?;
        write!(f, "{}, one more each time: {}", self.work, self.more)
    }
}
