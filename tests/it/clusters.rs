//! Black-box tests that run several nodes of the built binary, or take long with one. `cargo test`
//! leaves them out, and `cargo test --test clusters` runs them.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests watch a real process from outside"
)]

#[expect(dead_code, reason = "the target `it` uses the rest")]
mod support;

// Without its path, a module would be looked up among those of the other target.
#[path = "clusters/authorization.rs"]
mod authorization;
#[path = "clusters/cli/mod.rs"]
mod cli;
#[path = "clusters/cluster.rs"]
mod cluster;
#[path = "clusters/control_plane.rs"]
mod control_plane;
#[path = "clusters/group_failures.rs"]
mod group_failures;
#[path = "clusters/hostile.rs"]
mod hostile;
#[path = "clusters/io_backends.rs"]
mod io_backends;
#[path = "clusters/kafka_setups.rs"]
mod kafka_setups;
#[path = "clusters/lag.rs"]
mod lag;
#[path = "clusters/logins/mod.rs"]
mod logins;
#[path = "clusters/membership.rs"]
mod membership;
#[path = "clusters/mirror_topics/mod.rs"]
mod mirror_topics;
#[path = "clusters/missing_files.rs"]
mod missing_files;
#[path = "clusters/operating.rs"]
mod operating;
#[path = "clusters/queues.rs"]
mod queues;
#[path = "clusters/replication.rs"]
mod replication;
#[path = "clusters/restores.rs"]
mod restores;
#[path = "clusters/rollbacks.rs"]
mod rollbacks;
#[path = "clusters/scrubber.rs"]
mod scrubber;
#[path = "clusters/tiered.rs"]
mod tiered;
#[path = "clusters/transactions/mod.rs"]
mod transactions;
