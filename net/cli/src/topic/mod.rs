//! `riverrun topic`: create, list, describe, alter, reassign, recover and delete.

mod command;
mod description;
mod recovery;

pub(crate) use command::{Topic, run};
pub(crate) use description::describe;
