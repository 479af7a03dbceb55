//! Options of `groups`.

use std::num::{NonZeroU32, NonZeroUsize};

use clap::{Args, Subcommand};
use serde::Serialize;

use super::shared::{Run, Target};

/// Subcommands of `groups`.
#[derive(Debug, Subcommand)]
pub(crate) enum Groups {
    /// Start many groups at once and wait until all are stable
    Join(Join),
    /// Start one large group, then add members one at a time
    Large(Large),
    /// Commit offsets at a fixed rate, measuring latency from each commit's due time
    Commit(Commit),
}

/// Options of `groups join`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Join {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// The number of groups
    #[arg(long, value_name = "COUNT", default_value = "1000")]
    pub(crate) groups: NonZeroUsize,
    /// Members per group, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "3")]
    pub(crate) members: NonZeroUsize,
}

/// Options of `groups large`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Large {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// Members that join at once, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "500")]
    pub(crate) members: NonZeroUsize,
    /// Members that join afterwards, one at a time; each triggers a rebalance
    #[arg(long, value_name = "COUNT", default_value = "10")]
    pub(crate) more: NonZeroUsize,
}

/// Options of `groups commit`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Commit {
    /// Each commit includes every partition of the topic.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// Total commits per second, across all groups
    #[arg(long, value_name = "PER_SECOND", default_value = "5000")]
    pub(crate) rate: NonZeroU32,
    /// The number of single-member groups, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "100")]
    pub(crate) groups: NonZeroUsize,
}
