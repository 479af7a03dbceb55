//! The controller quorum, which replicates the metadata log with Raft.
//!
//! This is a state machine without I/O, clocks or randomness. It wraps raft-rs (the `raft` crate)
//! without exposing its types.
//!
//! ```text
//! tick() ──────────────┐           ┌─► Write ───► log on disk ──► persisted(id) ─┐
//! receive(from, bytes) ┼─► Member ─┼─► Send ────► other members                  │
//! propose(data) ───────┤     ▲     └─► Commit ──► state                          │
//! read(), change() ────┘     └───────────────────────────────────────────────────┘
//! ```
//!
//! After each input, the caller executes [`Member::outputs`] in order. When a write needs a sync,
//! the caller syncs everything written so far, one sync at a time, and then calls
//! [`Member::persisted`]. Other work does not have to wait for the sync. The caller also calls
//! [`Member::tick`] every [`TICK`] while [`Member::needs_ticks`] is true.
//!
//! Start with `member`. `member::history` and `vote_guard` extend Raft to detect a log that was
//! restored from an older copy and keep it from deciding elections. `member::forks` and `lineage`
//! detect that it has decided one nevertheless.

mod change;
mod convert;
mod error;
mod leader;
mod lineage;
mod log;
mod member;
mod message;
pub mod mutants;
mod output;
mod run;
mod timing;
mod vote_guard;

pub use change::{Change, last_voters};
pub use error::{MessageError, ProposeError};
pub use member::Member;
pub use message::MESSAGE_SIZE_MAX;
pub use output::{Output, ReadId, Replica, Role, Status, Write, WriteId};
pub use run::{Generations, Run};
pub use timing::TICK;
