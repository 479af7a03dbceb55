//! An operations run: three to seven nodes and several topics under continuous load, with faults
//! and operators.
//!
//! ```text
//!   run ── faults and maintenance of nodes ──► fleet ◄── requests ── workload, operators
//!    │                                           │                        │
//!    └── audit, at the end          monitor, every few milliseconds    ledgers
//! ```
//!
//! Each seed enables its own subset of faults and actions (see `plan`), so that a rare combination
//! is common in some runs. A run ends at its first violation, because later ones are usually
//! consequences of it.
//!
//! The quorum has one, three or five voters, which are dedicated controllers in a quarter of the
//! runs. Two operators reassign, drain, throttle, reconfigure and re-create topics, while nodes and
//! voters are added and removed and the quorum is recovered. Up to two faults are active at once,
//! and disks are emptied, damaged or restored one at a time, provided that every record is on two
//! disks. A restored voter may start while the nodes with the latest metadata are down. Links may
//! have up to 100 ms of latency.
//!
//! A monitor inspects every shard every 2 ms, and a final audit reads every disk. Together they
//! check these guarantees:
//!
//! - Every electable replica holds all committed records, and every replica ends up with each
//!   acknowledged record once.
//! - Deleted records, replicas and topics disappear from every disk.
//! - Leader epochs and producer IDs are never reused.
//! - Every operation runs as requested, and either finishes in time or fails with a reason.
//! - A healthy node is never fenced, and a node exits only because of an operator's action.
//! - In runs with an authorizer, a node applies every change of ACLs and users that was
//!   acknowledged before it started, or before a later change that it applies.
//! - In those runs, clients also log in with SCRAM while passwords are set, replaced and deleted. A
//!   node accepts exactly the passwords that it must know, applies the ACLs to the session, and
//!   serves nothing that is sent after its end, or once it knows that the password has gone.
//! - A node whose file lacks the authorizer does not start while the cluster has an ACL.
//! - A restore loses records only as docs/decisions/0034-lost-metadata.md says at its end. A
//!   node then reports the fork, the documented procedure heals the cluster, and replicas in an ISR
//!   never differ and keep the records from before the copy.
//! - Topics persist, and logs unknown to a recovered quorum are set aside.
//! - The cluster heals within 30 s of the last fault.

mod audit;
mod burst;
mod caller;
mod epochs;
mod faults;
mod fleet;
mod fork;
mod ledger;
mod logins;
mod maintenance;
mod monitor;
mod operator;
pub(super) mod plan;
mod recovery;
mod restored;
mod rollback;
mod rules;
mod run;
mod scenario;
mod security;
mod state;
mod workload;

#[cfg(test)]
pub(super) use logins::{LOGIN_PORT, log_in};
#[cfg(test)]
pub(super) use recovery::SWEEP_TIME;
pub(crate) use scenario::run;
