//! The state that a partition's leader keeps for a share group (KIP-932): which records are
//! unfinished, who holds them, and what the group's coordinator has stored.
//!
//! A [`SharePartition`] is a state machine without I/O, clock or randomness.
//!
//! ```text
//!                  acquire              Accept, Reject, Gap
//! ──► available ─────────────► locked ───────────────────────► finished
//!         ▲                       │                               ▲
//!         └───────────────────────┴───────────────────────────────┘
//!           Release, an expired lock     the same at the delivery limit
//!           or the end of a session
//! ```
//!
//! If the group has a dead-letter topic, a record that is rejected or reaches the delivery limit
//! is a [`DeadLetter`] until the caller has copied it there.
//!
//! The caller sends its [`Open`] and [`Store`] calls to the coordinator, which keeps the latest
//! [`Snapshot`]. docs/decisions/0049-share-groups.md lists the rules, to which comments refer as W1
//! to W8 and D1 to D10.

mod acknowledge;
mod acquire;
mod call;
mod dead_letter;
pub mod mutants;
mod partition;
mod snapshot;
mod window;

pub use acknowledge::{AckError, Acknowledgement, are_well_formed};
pub use acquire::{AcquireMode, Acquired, Batch, Delivery, Read, Want};
pub use call::{Open, Opened, Refusal, Store, Token};
pub use dead_letter::{Cause, DeadLetter, Fate};
pub use partition::{Outcome, STORE_WAIT_MAX, SharePartition, Ticket};
pub use snapshot::{Snapshot, UNFINISHED_MAX};
pub use window::{Counts, Limits, Member, RECORD_BYTES};
