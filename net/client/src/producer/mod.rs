//! A sans-IO producer. It turns records into Produce requests, and responses into outcomes.
//!
//! ```text
//!  push(record) ─► open batch ─(full, lingered or flushed)─► ready ─► poll() ─► request
//!                                                              ▲                   │
//!                                                              └───── retry ◄──────┤ response
//!                                                                                  ▼ or failure
//!                                                          Outcome: Delivered | Failed
//! ```
//!
//! The owner of the sockets calls [`Producer::poll`] after each push, after each response and at
//! [`Producer::deadline`]. It sends each returned request behind its [`Producer::predecessor`], and
//! reports the results. The current time is always passed as an argument.
//!
//! Invariants:
//! 1. The records of a partition are appended in the order they were pushed. Without idempotence,
//!    one batch per partition is in flight at a time. With it, up to five batches are in flight,
//!    and none is retried until all of them have completed.
//! 2. Every record gets exactly one outcome, unless the producer is dropped first.
//! 3. The buffered records take at most `buffer_max` bytes, uncompressed.

mod batch;
mod machine;
mod queue;
mod responses;
#[cfg(test)]
mod tests;
mod transaction;

pub use batch::{Outcome, RecordNumber};
pub use machine::{Acks, Idempotence, Producer, ProducerOptions, ProducerRequest, PushError};
pub use transaction::TransactionProtocol;
