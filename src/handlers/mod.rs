//! One function per API: authorise, check limits, call one owner, shape the answer.
//!
//! [`Handlers`] is the one dispatch: a `match`, one line per API. No handler calls a handler.

mod acls;
mod affinity;
mod auto_create;
mod bounds;
mod brokers;
mod by_owner;
pub mod configs;
mod cost;
mod dispatch;
mod failure;
mod features;
pub mod fetch;
mod forwarding;
mod gaps;
mod groups;
mod inquire;
mod leaders;
mod log_dirs;
mod message;
mod metadata;
mod offsets;
mod passing;
mod placement;
mod produce;
mod producers;
mod quotas;
mod reassignments;
mod resolve;
mod scram;
mod topics;
mod transactions;
mod voters;

pub use dispatch::{Handlers, carry_out_for_another};
