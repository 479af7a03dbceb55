//! Setup and teardown for the subcommands that run against a single topic.

use std::fmt;

use client::admin::NewTopic;
use serde::Serialize;

use crate::args::{Target, TopicOptions};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::identity::{Origin, Software};
use crate::incidents::{INCIDENTS, Incidents};
use crate::load::Cluster;
use crate::output::Judged;
use crate::report::{Environment, Header};
use crate::tally::Window;
use crate::topic::{self, Topic};
use crate::usage::{Probe, Sample};
use crate::{interrupt, threads};

#[derive(Serialize)]
struct WithOrigin<'a, R> {
    #[serde(flatten)]
    result: &'a R,
    incidents: Incidents,
    #[serde(flatten)]
    origin: Origin,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    interrupted: bool,
}

impl<R: fmt::Display> fmt::Display for WithOrigin<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.result, self.origin)
    }
}

impl Target {
    /// Starts the result of the subcommand `work`.
    pub(crate) fn header(
        &self,
        work: &'static str,
        options: &impl Serialize,
    ) -> Result<Header, Error> {
        Ok(Header {
            work,
            label: self.label.clone(),
            options: serde_json::to_value(options)?,
            environment: Environment::here(),
        })
    }

    /// Prints a result together with its origin, and fails if its verdict says so.
    pub(crate) fn print<R: Serialize + fmt::Display>(&self, result: &R) -> Result<(), Error> {
        let connection = Connection::open(&self.broker).ok();
        let origin =
            Origin::now(connection.map(|mut it| Software::find(&mut it, self.pid.as_slice())));
        let result = WithOrigin {
            result,
            incidents: INCIDENTS.take(),
            origin,
            interrupted: interrupt::is_set(),
        };
        Judged::new(&result).conclude(self.json)
    }

    /// Returns a probe for the broker's process.
    pub(crate) fn probe(&self) -> Probe<'_> {
        Probe {
            brokers: self.pid.as_slice(),
        }
    }
}

/// Runs `work` on one thread per item. Also returns the resource counters at the start of `window`
/// and after the last thread has finished.
pub(crate) fn sampled<I: Send, T: Send>(
    probe: Probe<'_>,
    window: &Window,
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T, Error> + Sync,
) -> Result<(Vec<T>, Sample, Sample), Error> {
    let (results, first) = threads::run(items, work, || {
        clock::sleep_until(window.start);
        probe.sample()
    })?;
    Ok((results, first, probe.sample()?))
}

/// Calls `run` with the topic named by `--topic`, or with a new topic that is deleted afterwards.
pub(crate) fn with_topic<T>(
    target: &Target,
    options: &TopicOptions,
    work: &str,
    run: impl FnOnce(&Topic) -> Result<T, Error>,
) -> Result<T, Error> {
    let fresh = format!("bench-{work}-{}", clock::wall().0);
    let names = [options.topic.as_ref().unwrap_or(&fresh).clone()];
    let new = NewTopic {
        name: names[0].clone(),
        partitions: Some(i32::try_from(options.partitions.get()).unwrap_or(i32::MAX)),
        replication: Some(1),
        configs: options.topic_config.iter().cloned().collect(),
    };
    let mut connection = Connection::open(&target.broker)?;
    let ready = topic::create(&mut connection, new)
        .and_then(|()| Cluster::direct(&target.broker).wait_for_topics(&mut connection, &names));
    drop(connection);
    let result = ready.and_then(|(mut topics, _)| {
        topics[0].is_temporary = options.topic.is_none();
        run(&topics[0])
    });
    if options.topic.is_none() {
        // Reconnect, because an idle connection could have timed out during the run.
        let deleted =
            Connection::open(&target.broker).and_then(|mut it| topic::delete(&mut it, &fresh));
        if let (Ok(_), Err(error)) = (&result, deleted) {
            perf::log!(
                "riverrun-bench: cannot delete the topic {fresh}: {}",
                error.line()
            );
        }
    }
    result
}
