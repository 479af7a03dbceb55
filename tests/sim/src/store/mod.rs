//! One life of a node's stores, without a broker: appends, truncations, deleted prefixes, crashes.
//!
//! Several stores run on one simulated host, their number changes from run to run as the shards of a
//! broker may, and a [`model`] of every log says what a restart may find. Some records look like storage's
//! own structures ([`forgery`]), and heads of journals are damaged ([`vandal`]).
//!
//! In some lives each log is one of several replicas ([`replicas`]): it leads and follows in turn, is cut,
//! and begins anew. In some others, files are deleted and the disk fills up ([`upkeep`]).
//!
//! ```text
//!   life ── starts, crashes, closes ──► stores (DataDir, replay, ShardStore, Log)
//!                                          ▲
//!         workload: appends, copies, cuts, deletes, reads ──► model of each log
//! ```

mod forgery;
mod hand;
mod idempotent;
mod keyed;
mod life;
mod model;
mod replicas;
mod replicate;
mod script;
mod stores;
mod upkeep;
mod vandal;
mod workload;

pub(crate) use life::live;
