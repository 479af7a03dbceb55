//! Options shared by several subcommands.

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::units;

/// Options of a timed run against one topic.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Run {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) topic: TopicOptions,
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) length: Length,
}

/// The broker to measure, and the output format.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Target {
    /// Address of the broker
    #[arg(
        short,
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:9092"
    )]
    pub(crate) broker: String,
    /// Process ID of the broker, to measure its CPU time and memory
    #[arg(long)]
    pub(crate) pid: Option<u32>,
    /// Print the result as one line of JSON
    #[arg(long)]
    #[serde(skip)]
    pub(crate) json: bool,
    /// A label for the result
    #[arg(long, value_name = "WORD")]
    pub(crate) label: Option<String>,
    /// Do not read the records back after the measurement; consumers still check what they read
    #[arg(long)]
    pub(crate) no_read_back: bool,
}

/// The topic that a run uses.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct TopicOptions {
    /// Use this topic, creating it if necessary, and keep it [default: a new topic, deleted at the
    /// end]
    #[arg(long)]
    pub(crate) topic: Option<String>,
    /// The number of partitions of a new topic
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) partitions: NonZeroU32,
    /// A config for a new topic; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub(crate) topic_config: Vec<(String, String)>,
}

impl Default for TopicOptions {
    /// A new topic with one partition.
    fn default() -> Self {
        Self {
            topic: None,
            partitions: NonZeroU32::MIN,
            topic_config: Vec::new(),
        }
    }
}

pub(super) fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The duration of a run.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Length {
    /// Measure for this long
    #[arg(long, default_value_t = 10, value_parser = units::seconds::<u32>)]
    seconds: u32,
    /// Generate load for this long before measuring
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = units::seconds::<u32>)]
    warm_up: u32,
}

impl Length {
    pub(crate) fn measured(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    pub(crate) fn warm_up(&self) -> Duration {
        Duration::from_secs(self.warm_up.into())
    }
}
