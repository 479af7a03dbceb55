//! Setup and teardown for the subcommands that run against a single topic.

use types::Monotonic;

use crate::args::{Target, TopicOptions};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::topic::{Topic, TopicSpec};
use crate::usage::{Probe, Sample};

impl Target {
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

/// Calls `run` with the topic named by `--topic`, or with a new topic that is deleted after a
/// successful run.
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
    let topic = Topic::ensure(&mut Connection::open(&target.broker)?, &spec)?;
    let result = run(&topic)?;
    if options.topic.is_none() {
        // Reconnect, because an idle connection could have timed out during the run.
        topic.delete(&mut Connection::open(&target.broker)?)?;
    }
    Ok(result)
}
