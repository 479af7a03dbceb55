//! A repair run: one partition with one to three replicas, whose damage may leave no intact copy.
//!
//! The other scenarios destroy only what another node can replace. This one knows which replica can
//! still read which record, so it can also damage a sole replica, or all replicas in the same place.
//! Half of the topics are compacted, and a third have transactions.
//!
//! First, a single replica gets flipped bits and bad sectors, or a disk that fails every read. Its
//! repair may be slow.
//!
//! - A consumer gets no `CORRUPT_MESSAGE`, and never waits for more than 2 s.
//! - The damage is repaired without an operator.
//!
//! Then all replicas lose files, bits and sectors, and some of the read errors pass. One replica may
//! lag, or have the history from before an unclean election. An operator sends the requests of
//! `topic verify` and `topic recover`.
//!
//! - No replica serves another record than the acknowledged one.
//! - A record is dropped only if no replica could read it, and only if it was listed.
//! - A dropped value leaves a loss batch, and its damaged bytes are set aside.
//! - A transaction keeps its result, and a key stays deleted, unless the operator was warned and the
//!   damage covered the record, its marker or its tombstone.
//! - All replicas are intact and in sync afterwards.
//!
//! A run with transactions ends with damage to the transaction log (`run/coordinator.rs`).
//!
//! Another compacted run ends with the loss of the leader's disk while a follower copies its log
//! again (`run/refetch.rs`). The follower reports a fault if, and only if, records are lost.
//! If it removes tombstones, a follower is then elected in the middle of its copy, and a key that is
//! deleted afterwards must stay deleted (`run/stale_mark.rs`).
//!
//! Every fourth seed damages the files that a start reads instead (`run/starts.rs`).
//!
//! - A bad sector that holds nothing, or one of two copies, does not stop a start.
//! - A node rebuilds itself only beside a running, intact peer. Otherwise it exits and says why.
//! - Neither a replay nor a recovery destroys a record that a node can read again later.
//! - If the peers of a rebuilt node lose records, the node reports it, and its old files return them.
//! - It also reports a replica that has moved away, even if only its journal had the log.

mod client;
mod disks;
mod ledger;
mod producer;
mod run;

pub(crate) use run::run;
