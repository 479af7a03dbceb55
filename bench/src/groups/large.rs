//! `groups large` starts one large group and then adds members one at a time. Each addition makes
//! every member rejoin, which is the main cost of a large group.
//!
//! Existing members send a heartbeat as soon as the new member has an ID, without waiting for a
//! heartbeat interval.

use std::fmt;

use serde::Serialize;

use crate::args;
use crate::clock;
use crate::error::Error;
use crate::report::{Header, Since};
use crate::usage::{Usage, Work};

use super::coordinator::with_groups;
use super::join;
use super::phase::Phase;
use super::worker::Worker;

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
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
    let (target, sizes) = (&options.target, (1, options.members.get()));
    target.print(&with_groups(&target.broker, "large", sizes, |workers| {
        measure(options, workers)
    })?)
}

fn measure(options: &args::Large, workers: &mut [Worker]) -> Result<Report, Error> {
    let probe = options.target.probe();
    let first = probe.sample()?;
    let join = join::join(workers, &options.target)?;
    let before = probe.sample()?;
    let mut add_member = || {
        workers[0].connect_member(&options.target.broker)?;
        workers[0].join(clock::now())
    };
    let mut more = add_member()?;
    for _ in 1..options.more.get() {
        more.merge(&add_member()?);
    }
    let last = probe.sample()?;
    Ok(Report {
        header: options.target.header("groups-large", options)?,
        seconds: last.at.since(first.at).as_secs_f64(),
        latency_since: Since::Due,
        join,
        more: more.phase(&before, &last),
        usage: Usage::between(&first, &last, Work::default()),
    })
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, all at once: {}", self.header.work, self.join)?;
        write!(f, "{}, one more each time: {}", self.header.work, self.more)
    }
}
