//! `riverrun consume`: prints the records of topics.

mod args;
mod command;
mod format;
mod plan;
mod position;
mod printer;
mod share;

pub(crate) use args::Consume;
pub(crate) use command::run;
pub(crate) use position::Position;
