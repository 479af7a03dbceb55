//! `riverrun apply` and `riverrun export`: topics, ACLs and quotas in a file.

mod command;
mod execute;
mod export;
mod fields;
mod file;
mod manifest;
mod observed;
mod plan;
mod retention;
#[cfg(test)]
mod tests;
mod variable;

pub(crate) use command::{Apply, at_startup, run};
pub(crate) use export::{Export, export};
pub(crate) use file::read;
pub(crate) use manifest::Manifest;
pub(crate) use variable::{TOPICS_VARIABLE, read_variable};
