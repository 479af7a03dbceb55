//! The mesh: a bounded queue from every shard to every other, and one doorbell per shard.
//!
//! ```text
//!   shard a                                        shard b
//!   call ──► requests a→b (bounded) ─────────────► incoming
//!   Reply ◄─ pump ◄────── responses b→a ◄───────── Responder
//!                 doorbell a: eventfd, rung only while a's pump sleeps
//! ```
//!
//! The queues are the standard library's lock-free channels, two per ordered pair of shards.
//! Response queues are unbounded, but never hold more entries than there are outstanding calls. If
//! they were bounded, two shards that filled each other's queues would deadlock.
//!
//! # Avoiding lost wake-ups
//!
//! Before a pump sleeps, it sets `asleep` and checks the queues once more. A sender enqueues first
//! and then checks `asleep`. Both sides have a fence between the two steps, so either the pump
//! finds the message or the sender rings the doorbell.
//!
//! A full queue works the same way. The sender sets `send_blocked` and tries once more, and the
//! receiver checks that flag after it dequeues.

mod calls;
mod doorbell;
mod end;
mod queues;

pub(crate) use calls::Reply;
pub(super) use doorbell::Doorbell;
pub(crate) use end::{Mesh, Responder};
#[cfg(test)]
pub(super) use queues::QUEUE_REQUESTS_MAX;
pub(super) use queues::{Port, fabric};
