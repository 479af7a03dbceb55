//! Decides what the cluster looks like: brokers, topics, who holds and leads partitions, configs,
//! quotas, producer ids.
//!
//! A log-backed machine without I/O, clock or randomness. [`Controller::decide`] judges a request
//! against the present [`Image`] and answers with records; the caller commits them in the metadata log;
//! [`Controller::apply`] then changes the image, one record at a time. Replay after a restart calls
//! `apply` too, and every shard of every node keeps a copy of the image by applying the same records.
//!
//! ```text
//! request ──► decide(now) ──► records, reply (held back)
//!                                │
//!                         metadata log, committed
//!                                │
//!                 apply(record) ─┴─► image of every shard, then the reply
//! ```
//!
//! What the caller does, on the node whose controller leads:
//!
//! | when | what |
//! |---|---|
//! | it has become the leader | apply every committed record, then make [`Brokers`] and [`LogEnds`] anew |
//! | a request comes | `decide`, commit, `apply`, answer; then the next one |
//! | a heartbeat comes | [`Brokers::hear`], carry out the request that it returns, [`Brokers::answer`] |
//! | [`Brokers::deadline`] has come | take the heartbeats that wait, then carry out [`Brokers::silent`] |
//! | a broker tells the end of a log without a leader | [`LogEnds::tell`], then [`Request::RecoverPartitions`] |
//! | every few minutes | [`Request::BalanceLeaders`], until there is no more to do |
//! | the metadata level was raised from 1 | let its own broker register again: level 1 knows no disks |
//!
//! A broker registers when it has all records that were committed before, says in what condition its
//! logs are, and obeys only records from its registration on. A lone broker registers as active and
//! needs no heartbeats.
//!
//! Invariants:
//! 1. `apply` is the only writer of an image; equal records make equal images.
//! 2. The records of a decision are one group: the log has all of them or none, and nobody looks at an
//!    image between them.
//! 3. An incarnation, a producer id and a broker epoch are given out at most once, ever.
//! 4. A record that `decide` made is one that `apply` accepts, as long as nothing was applied in
//!    between: the caller takes decisions one at a time.
//! 5. The log has only records of the metadata level in force, so that older nodes can read it.
//! 6. A leader is in sync and active, or the partition has none. One from outside the in-sync and the
//!    eligible replicas is elected by an order, or where the topic accepts to lose records.
//!
//! | module | what |
//! |---|---|
//! | [`Controller`] | the machine: settings, schema, image |
//! | [`request`] | what may be asked, and what is answered |
//! | `decide` | one file per family of requests |
//! | [`record`] | the records and their bytes |
//! | [`image`] | the state; `apply` changes it |
//! | [`Brokers`], [`LogEnds`] | what only the leading controller knows, in memory |
//! | [`quota`] | for whom quotas are, of what, and which is in force |
//! | `recovery` | the image after a majority of the voters was lost |
//! | [`snapshot`] | an image as bytes |
//! | [`schema`] | what the controller asks about config names and values |

mod apply;
mod archive;
mod brokers;
mod controller;
mod decide;
mod error;
pub mod image;
mod log_ends;
pub mod mutants;
pub mod quota;
pub mod record;
mod recovery;
pub mod request;
pub mod schema;
mod settings;
pub mod snapshot;

pub use apply::ApplyError;
pub use archive::FieldError;
pub use brokers::{Brokers, Heartbeat, HeartbeatReply};
pub use controller::Controller;
pub use decide::reassignments::raise_replication_factor;
pub use error::DecideError;
pub use image::Image;
pub use log_ends::{LogEnd, LogEnds};
pub use record::Record;
pub use recovery::RecoveryTime;
pub use request::{Decision, Reply, Request};
pub use schema::{ConfigRefusal, ConfigSchema, ResourceKind};
pub use settings::Settings;
