//! A storage run: appends, truncations, prefix deletions and crashes on a node's stores, without a
//! broker.
//!
//! Several stores run on one simulated host. Their number changes between restarts, as a broker's
//! shard count may, and a [`model`] of each log defines what a restart may find. Some records
//! imitate the engine's own structures ([`forgery`]), and journal heads are corrupted
//! ([`head_damage`]).
//!
//! In some runs each log is one of several [`replicas`]: it alternates between leader and follower,
//! and is truncated partly or fully. In others, files are deleted and the disk fills up
//! ([`upkeep`]). A store with a [`cache`] has it compared with the disk all the time.
//! Every third seed also runs three [`compacted`] replicas with transactions.
//! Every fourth restarts many young logs on a [`full_disk`], and another fourth hangs shards that
//! are [`sharing`] their syncs, and adds [`journal_damage`] to their crashes. A third fourth hangs
//! the disk under a [`backlog`], and then damages a journal at rest. The last fourth mixes synced
//! and [`unsynced`] logs. Two of them also search the journals for the [`remains`] of old batches.
//!
//! ```text
//!   driver ── starts, crashes, closes ──► stores (DataDir, replay, ShardStore, Log)
//!                                            ▲
//!         workload: appends, copies, truncates, deletes, reads ──► model of each log
//! ```

mod backlog;
mod cache;
mod compacted;
mod driver;
mod forgery;
mod full_disk;
mod head_damage;
mod journal_damage;
mod keyed;
mod model;
mod remains;
mod replicas;
mod replicate;
mod script;
mod sharing;
mod stores;
mod unsynced;
mod upkeep;
mod worker;
mod workload;

pub(crate) use driver::run;
