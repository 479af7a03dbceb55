//! Produce, MirrorAppend, and the APIs for idempotent producers.

mod acknowledge;
mod append;
mod error;
mod handler;
mod handover;
mod mirror;
mod order;
mod pending;
mod producers;
mod sequences;
mod transactional;

pub(crate) use append::AppendQueue;
pub(crate) use handler::produce;
pub(crate) use handover::forward_to_new_leader;
pub(crate) use mirror::mirror_append;
pub(crate) use producers::{describe_producers, init_producer_id};
