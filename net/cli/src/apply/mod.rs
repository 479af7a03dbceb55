//! `riverrun apply` and `riverrun export`: topics, ACLs and quotas in a file.

mod command;
mod execute;
mod export;
mod fields;
mod file;
mod files;
mod internal;
mod judge;
mod manifest;
mod observed;
mod plan;
mod refusal;
mod requests;
mod scope;
#[cfg(test)]
mod tests;
mod variable;

pub(crate) use command::{Apply, NotCompared, at_startup, run};
pub(crate) use export::{Export, export};
pub(crate) use files::read;
pub(crate) use manifest::Manifest;
pub(crate) use variable::{TOPICS_VARIABLE, read_variable};
