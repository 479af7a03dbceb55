//! A deterministic simulation of one group whose members use both protocols.
//!
//! Members are static or dynamic. They lose responses, revoke late or never, change their
//! subscriptions, and restart with the other protocol. Topics grow, vanish and return. Appends fail,
//! the log is compacted, and the coordinator is replaced. `checks` lists what must hold.

mod checks;
mod client;
mod topics;
mod world;

#[cfg(feature = "mutants")]
pub(crate) use world::run;
