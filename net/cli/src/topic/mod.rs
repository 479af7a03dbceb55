//! `riverrun topic`: create, list, describe, alter, reassign, recover, trim and delete.

mod command;
mod description;
mod recovery;
mod trim;

pub(crate) use command::{Topic, run};
pub(crate) use description::describe_within;
