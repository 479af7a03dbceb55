//! The controller, which manages the cluster's metadata: brokers, topics, replica assignments,
//! leaders, configs, quotas, producer IDs and tiers.
//!
//! It is a log-backed state machine without I/O, clocks or randomness. [`Controller::decide`]
//! validates a request against the current [`Image`] and returns records. The caller commits them
//! to the metadata log and then passes each to [`Controller::apply`]. Replay after a restart also
//! uses `apply`, and every shard of every node maintains its own image by applying the same
//! records.
//!
//! ```text
//! request ──► decide(now) ──► records, reply (held back)
//!                                │
//!                         metadata log, committed
//!                                │
//!                 apply(record) ─┴─► image of every shard, then the reply
//! ```
//!
//! On the active controller, the caller handles these events:
//!
//! | event | action |
//! |---|---|
//! | the controller becomes active | apply every committed record, then create new [`BrokerLeases`] and [`LogEnds`] |
//! | a request arrives | `decide`, commit, `apply` and respond, one request at a time |
//! | the first producer IDs are requested | execute [`Request::SkipProducerIds`] first |
//! | a heartbeat arrives | [`BrokerLeases::on_heartbeat`], execute the returned request, [`BrokerLeases::respond`] |
//! | [`BrokerLeases::deadline`] passes | process queued heartbeats, then execute [`BrokerLeases::fence_expired`] |
//! | a broker reports the log end of a leaderless partition | [`LogEnds::report`], then [`Request::RecoverPartitions`] |
//! | every few minutes | [`Request::BalanceLeaders`], repeated until nothing is left to do |
//! | the metadata level is raised from 1 | register the local broker again, because level 1 does not record disks |
//!
//! A broker registers once it has caught up with the committed records, and reports the condition
//! of its logs. It acts only on records from its registration onwards. A single broker registers as
//! active and needs no heartbeats.
//!
//! Invariants:
//! 1. Only `apply` modifies an image, and the same records always produce the same image.
//! 2. The records of a decision are atomic. The log has all of them or none, and no intermediate
//!    image is visible.
//! 3. Incarnations, producer IDs and broker epochs are never reused.
//! 4. `apply` accepts every record from `decide`, provided that nothing else was applied in
//!    between. The caller therefore serializes decisions.
//! 5. The log contains only records of the current metadata level, so that older nodes can read it.
//! 6. A leader is always in sync and active. A replica that is neither in sync nor eligible is
//!    elected only by comparing logs, and records are given up only on an operator's request or if
//!    the topic tolerates data loss.
//!
//! Start with [`request`] for the API and [`image`] for the state. The rules are in `decide`.

pub mod acl;
mod apply;
mod archive;
mod controller;
pub mod credential;
mod decide;
mod error;
pub mod image;
mod leases;
mod links;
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
pub use controller::Controller;
pub use decide::reassignments::raise_replication_factor;
pub use error::DecideError;
pub use image::Image;
pub use leases::{BrokerLeases, Heartbeat, HeartbeatReply};
pub use links::BrokenLinks;
pub use log_ends::{LogEnd, LogEnds};
pub use record::Record;
pub use recovery::RecoveryTime;
pub use request::{Decision, Reply, Request};
pub use schema::{ConfigRefusal, ConfigSchema, ResourceKind, did_you_mean};
pub use settings::Settings;
