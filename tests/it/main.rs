//! Black-box tests that run the built binary and talk to it over sockets.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]
#![expect(
    clippy::disallowed_methods,
    reason = "these tests watch a real process from outside"
)]

mod admin;
mod amplifying;
mod authorization;
mod authorization_rules;
mod cli;
mod cluster;
mod compaction;
mod consumer_groups;
mod control_plane;
mod directories;
mod durability;
mod faults;
mod group_failures;
mod groups;
mod hostile;
mod io_backends;
mod kafka_setups;
mod kubernetes;
mod lag;
mod large_batches;
mod limits;
mod listeners;
mod logging;
mod logins;
mod lone_node;
mod membership;
mod memory;
mod metadata_damage;
mod mirror_topics;
mod missing_files;
mod moving;
mod offsets_topic;
mod operating;
mod process;
mod produce_fetch;
mod queues;
mod quotas;
mod replication;
mod restores;
mod rollbacks;
mod salvage;
mod scrubber;
mod service;
mod support;
mod tiered;
mod tls;
mod transactions;
mod versions;
mod waiting;
mod watchlists;
