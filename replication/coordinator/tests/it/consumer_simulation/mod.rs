//! A deterministic simulation of one group whose members use both protocols.
//!
//! Members are static or dynamic. They lose responses, abandon heartbeats, revoke late or never,
//! change their subscriptions, and restart with the other protocol. Topics grow, vanish and return,
//! and users gain and lose access to them. Jobs are slow, appends fail, the log hangs or is
//! compacted, and the coordinator is replaced while members can still reach it. `checks` lists what
//! must hold.

mod checks;
mod client;
mod isolation;
mod topics;
mod world;

pub(crate) use topics::Topics;
pub(crate) use world::run;
