//! `riverrun topic`: one file for the command, one for each action that needs more than a request.

mod command;
mod description;
mod recovery;

pub(crate) use command::{Topic, run};
pub(crate) use description::describe;
