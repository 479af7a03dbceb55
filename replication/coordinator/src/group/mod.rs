//! The in-memory state of a group: its members, its phase and its current generation.
//!
//! This state is built from the persistent state after the log has been replayed, and is then
//! changed by requests and timers. It is lost on restart, after which members rejoin.
//!
//! `rules` decides when the phase changes. This module implements the effect of each step on the
//! members.

mod generation;
mod member;
mod state;

pub(crate) use generation::CONSUMER;
pub(crate) use member::{Member, milliseconds};
pub(crate) use state::{Group, JoinWindow, Phase};
