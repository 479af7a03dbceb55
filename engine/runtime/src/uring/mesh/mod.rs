//! The mesh: a bounded queue from every shard to every other, and one doorbell per shard.
//!
//! ```text
//!   shard a                                        shard b
//!   call ──► requests a→b (bounded) ─────────────► incoming
//!   Reply ◄─ pump ◄────── responses b→a ◄───────── Responder
//!                 doorbell a: eventfd, written only while a's thread sleeps
//! ```
//!
//! The queues are the standard library's lock-free channels, two per ordered pair of shards.
//! Response queues are unbounded, but never hold more entries than there are outstanding calls. If
//! they were bounded, two shards that filled each other's queues would deadlock.
//!
//! # Avoiding lost wake-ups
//!
//! A sender enqueues, sets its bit in the receiver's doorbell, and then checks `asleep`. The pump
//! sets `asleep`, and then checks the bits before it sleeps. All four operations on the doorbell
//! are sequentially consistent, so on every processor either the pump finds the bit or the sender
//! finds `asleep`. The receiver clears a bit before it reads that peer's queue, so a message that
//! it misses leaves the bit set.
//!
//! A sender rings at once rather than at the end of its turn. Only the first ring of a sleep is a
//! system call anyway, and a sender that hangs cannot hold a wake-up back.
//!
//! A full queue works the same way, with fences. The sender sets `send_blocked` and tries once
//! more, and the receiver checks that flag after it dequeues.

mod calls;
mod doorbell;
mod end;
mod queues;

pub(crate) use calls::Reply;
pub(super) use doorbell::Doorbell;
pub(super) use end::Mailbox;
pub(crate) use end::{Mesh, Responder};
#[cfg(test)]
pub(super) use queues::QUEUE_REQUESTS_MAX;
pub(super) use queues::{Port, fabric};
