//! Shared helpers for the black-box tests of both targets, `it` and `clusters`.

pub(crate) mod acls;
pub(crate) mod admin;
pub(crate) mod bomb;
pub(crate) mod bundle;
pub(crate) mod caller;
pub(crate) mod cli;
pub(crate) mod librdkafka;
pub(crate) mod logins;
pub(crate) mod messages;
pub(crate) mod mirror;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod queues;
pub(crate) mod raw;
pub(crate) mod requests;
pub(crate) mod scratch;
pub(crate) mod tiered;
pub(crate) mod tokens;
pub(crate) mod transactions;
pub(crate) mod wait;

pub(crate) use caller::Caller;
pub(crate) use node::{Node, NodeBuilder};
pub(crate) use port::Port;
pub(crate) use process::riverrun;
pub(crate) use scratch::{Scratch, write_private};
pub(crate) use wait::{DEADLINE, equal, such_that, wait_for};
