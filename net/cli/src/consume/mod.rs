//! `riverrun consume`: prints the records of a topic.

mod args;
mod command;
mod plan;
mod printer;

pub(crate) use args::Consume;
pub(crate) use command::run;
