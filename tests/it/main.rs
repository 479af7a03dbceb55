//! Black-box tests that run one node of the built binary and talk to it over sockets. Those with
//! several nodes are in `clusters.rs`.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests watch a real process from outside"
)]

mod admin;
mod amplifying;
mod authorization;
mod authorization_rules;
mod cache;
mod cli;
mod compaction;
mod consumer_groups;
mod directories;
mod durability;
mod events;
mod faults;
mod groups;
mod hostile;
mod incidents;
mod io_backends;
mod kafka_4_4;
mod kubernetes;
mod lag;
mod large_batches;
mod limits;
mod listeners;
mod logging;
mod logins;
mod lone_node;
mod lone_restores;
mod memory;
mod metadata_damage;
mod mirror_topics;
mod moving;
mod offsets_topic;
mod operating;
mod process;
mod produce_fetch;
mod proxy_protocol;
mod queues;
mod quotas;
mod salvage;
mod service;
#[expect(dead_code, reason = "the target `clusters` uses the rest")]
mod support;
mod tiered;
mod tls;
mod transactions;
mod versions;
mod waiting;
mod watchlists;
