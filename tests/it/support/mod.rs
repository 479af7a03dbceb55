//! Shared helpers for the black-box tests.

pub(crate) mod bomb;
pub(crate) mod broker;
pub(crate) mod caller;
pub(crate) mod librdkafka;
pub(crate) mod messages;
pub(crate) mod nodes;
pub(crate) mod raw;
pub(crate) mod requests;

pub(crate) use broker::{Broker, Port, Scratch};
pub(crate) use caller::Caller;
