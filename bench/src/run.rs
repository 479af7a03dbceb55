//! Setup and teardown for the subcommands that run against a single topic.

use std::fmt;

use serde::Serialize;
use types::Monotonic;

use crate::args::{Target, TopicOptions};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::identity::{Origin, Software};
use crate::topic::{self, Topic, TopicSpec};
use crate::usage::{Probe, Sample};
use crate::{interrupt, report};

#[derive(Serialize)]
struct WithOrigin<'a, R> {
    #[serde(flatten)]
    result: &'a R,
    #[serde(flatten)]
    origin: Origin,
}

impl<R: fmt::Display> fmt::Display for WithOrigin<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.result, self.origin)
    }
}

impl Target {
    /// Prints a result together with its origin.
    pub(crate) fn print<R: Serialize + fmt::Display>(&self, result: &R) -> Result<(), Error> {
        let connection = Connection::open(&self.broker).ok();
        let origin =
            Origin::now(connection.map(|mut it| Software::find(&mut it, self.pid.as_slice())));
        report::print(&WithOrigin { result, origin }, self.json)?;
        interrupt::check()
    }

    /// Returns a probe for the broker's process.
    pub(crate) fn probe(&self) -> Probe<'_> {
        Probe {
            brokers: self.pid.as_slice(),
        }
    }
}

/// Sleeps until `start`, the end of the warm-up, and then samples resource usage.
pub(crate) fn sample_at(probe: Probe<'_>, start: Monotonic) -> Result<Sample, Error> {
    clock::sleep_until(start);
    probe.sample()
}

/// Calls `run` with the topic named by `--topic`, or with a new topic that is deleted afterwards.
pub(crate) fn with_topic<T>(
    target: &Target,
    options: &TopicOptions,
    work: &str,
    run: impl FnOnce(&Topic) -> Result<T, Error>,
) -> Result<T, Error> {
    let fresh = format!("bench-{work}-{}", clock::wall().0);
    let spec = TopicSpec {
        name: options.topic.as_ref().unwrap_or(&fresh),
        partitions: i32::try_from(options.partitions.get()).unwrap_or(i32::MAX),
        replicas: 1,
        configs: &options.topic_config,
    };
    let topic = Topic::ensure(&mut Connection::open(&target.broker)?, &spec);
    let result = topic.and_then(|topic| run(&topic));
    if options.topic.is_none() {
        // Reconnect, because an idle connection could have timed out during the run.
        let deleted =
            Connection::open(&target.broker).and_then(|mut it| topic::delete(&mut it, &fresh));
        if let (Ok(_), Err(error)) = (&result, deleted) {
            eprintln!(
                "riverrun-bench: cannot delete the topic {fresh}: {}",
                error.line()
            );
        }
    }
    result
}
