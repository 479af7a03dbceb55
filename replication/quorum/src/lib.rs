//! The controller quorum: the members agree on one log of the cluster's metadata, by Raft.
//!
//! A machine without I/O, clock or randomness around the crate `raft`, whose types stay inside.
//!
//! ```text
//! tick() ──────────────┐           ┌─► Write ───► log on disk ──► persisted(mark) ─┐
//! receive(from, bytes) ┼─► Member ─┼─► Send ────► other members                    │
//! propose(data) ───────┤     ▲     └─► Commit ──► state                            │
//! read(), change() ────┘     └─────────────────────────────────────────────────────┘
//! ```
//!
//! What the caller does: after each input it takes [`Member::outputs`] and carries them out in order.
//! It syncs the log when a write needs it, one sync at a time for all that was written, and says so
//! with [`Member::persisted`]; nothing else has to wait for that. It calls [`Member::tick`] every
//! [`TICK`] while [`Member::needs_ticks`].
//!
//! | module | what |
//! |---|---|
//! | `member` | the machine: inputs, and `ready`, what they lead to |
//! | `member::history`, `vote_guard` | logs that are an older copy: how they are detected, and kept from deciding elections |
//! | `output` | what is to be done |
//! | `message`, `plausible` | messages as bytes, and which of them are believed |
//! | `log` | the entries, as the library reads them |
//! | `change` | changes of the members |
//! | `reads`, `snapshots`, `status` | what a leader keeps in mind |
//! | `convert` | our types as the library's |
//! | `timing` | durations, in ticks |

mod change;
mod convert;
mod error;
mod log;
mod member;
mod message;
pub mod mutants;
mod output;
mod plausible;
mod reads;
mod snapshots;
mod status;
mod timing;
mod vote_guard;

pub use change::{Change, last_voters};
pub use error::{MessageError, ProposeError};
pub use member::Member;
pub use message::MESSAGE_SIZE_MAX;
pub use output::{Mark, Output, ReadId, Write};
pub use status::{Replica, Role, Status};
pub use timing::TICK;
