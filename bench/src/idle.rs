//! `idle` measures the broker's memory per idle connection.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use wire::messages::api_versions;

use crate::args;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::report::Header;
use crate::units::{self, as_f64};
use crate::usage::{Usage, Work};

/// The pause between opening the last connection and the first sample.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    connections: u64,
    /// The time to open all connections, including the ApiVersions exchange on each.
    open_seconds: f64,
    /// The growth in resident memory, divided by the number of connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    resident_bytes_per_connection: Option<f64>,
    /// Resource usage while the connections were idle.
    #[serde(flatten)]
    usage: Usage,
}

pub(crate) fn run(options: &args::Idle) -> Result<(), Error> {
    let probe = options.target.probe();
    let count = options.connections.get();
    let before = probe.sample()?;
    let connections = (0..count).map(|_| Connection::open(&options.target.broker));
    let mut connections = connections.collect::<Result<Vec<_>, _>>()?;
    let opened_at = clock::now();
    clock::sleep(SETTLE_TIME);
    let first = probe.sample()?;
    clock::sleep(Duration::from_secs(options.seconds.into()));
    let last = probe.sample()?;
    // The measurement is only valid if the broker has kept the connections open.
    for connection in &mut connections {
        connection.call(&api_versions::Request::default())?;
    }
    let opening = Usage::between(&before, &last, Work::default());
    let grown = opening.broker.map(|broker| {
        let after = as_f64(broker.resident_bytes_after);
        (after - as_f64(broker.resident_bytes_before)) / as_f64(units::count(count))
    });
    let report = Report {
        header: options.target.header("idle", options)?,
        connections: units::count(count),
        open_seconds: opened_at.since(before.at).as_secs_f64(),
        resident_bytes_per_connection: grown,
        usage: Usage::between(&first, &last, Work::default()),
    };
    options.target.print(&report)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "idle: {} connections, opened in {:.2} s",
            self.connections, self.open_seconds
        )?;
        if let Some(bytes) = self.resident_bytes_per_connection {
            write!(f, "; {:.1} KiB resident each", bytes / 1024.0)?;
        }
        write!(f, "\n{}", self.usage)
    }
}
