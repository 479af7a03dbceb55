//! A cluster run: three to six real brokers under injected faults, and clients of one partition.
//!
//! ```text
//!   leader tracker ── polls all brokers for the leader ──► the address that clients connect to
//!   producers, consumers ──► the leader ──► its followers
//! ```
//!
//! Cluster runs replicate one partition on three to six nodes, with `acks=all` producers, a
//! consumer and offset commits. The faults follow one another, and at most one of them damages or
//! replaces a disk. Half of the faults hit the leader. Some runs also reassign replicas or use
//! `durability=os`, in which case only one node loses power at a time. Every run ends by dropping
//! the last response to a follower, whose loss later traffic would hide.
//!
//! All replicas must be in sync within 10 s of the last fault. The log is then audited on the
//! leader and, after the leader is killed, on its successor.
//!
//! Every fourth seed also has the [shipped clients](crate::harness::shipped).
//!
//! With an odd seed, a run also has the clients of [`super::transactions`], and so do a quarter of
//! the operations runs. These runs do not record when their faults last, so they excuse every delay
//! and closed connection. Half of them have a group whose members use either protocol. In some, a
//! member must not be able to commit a partition that has been given to another. An accepted loss
//! of data can break a transaction apart, so after one these runs check only that no transaction
//! stays open.

mod clients;
pub(super) mod run;

pub(crate) use run::run;
