//! Command-line options. Start at [`Command`], which lists the subcommands.

mod command;
mod groups;
mod lab;
mod neighbours;
mod overrides;
mod perf;
mod records;
mod secrets;
mod shared;

pub(crate) use command::{Arguments, Command, Compare};
pub(crate) use groups::{AcquireMode, Commit, Groups, Join, Large, Queue};
pub(crate) use lab::{Floor, LoadOptions, MaxRate, Outputs, Report, RunWorkload, Sweep, Versus};
pub(crate) use neighbours::{Neighbour, Neighbours};
pub(crate) use perf::{ConsumerPerf, ProducerPerf};
pub(crate) use records::{
    Capacity, Cold, Fetch, Idle, OpenLoop, Pace, Produce, Reads, Transactions, Unbatched,
};
pub(crate) use secrets::ClientProperty;
pub(crate) use shared::{Run, Target, TopicOptions};
