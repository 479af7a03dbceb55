//! `riverrun topic`: one file for the command, one for each action that needs more than a request.

mod command;
mod description;
mod recovery;
mod words;

pub(super) use command::run;
pub(super) use description::describe;
