//! A deterministic simulation of one share-partition: its leaders, their workers and a coordinator.
//!
//! Calls and responses are lost, delayed and repeated. Leaders restart, are replaced and go on
//! running, and lose records in unclean elections or as a sole replica that loses power. The
//! coordinator's appends fail, its log is compacted, and it is replaced. An operator resets and
//! deletes the group. Workers stall, vanish and repeat themselves. `checks` lists what must hold.

mod campaign;
mod checks;
mod leader;
mod world;

pub(crate) use campaign::mutants::SHARE_MUTANTS;
