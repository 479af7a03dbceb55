//! The state of idempotent producers in one log. This module does no I/O.

mod displaced;
mod table;

pub(crate) use displaced::{Displaced, Written};
pub use table::{ActiveProducer, FirstSequence, ForgottenProducers};
pub(crate) use table::{LOG_PRODUCERS_MAX, ProducerBatch, ProducerState, Producers, SequenceCheck};
