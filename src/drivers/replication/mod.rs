//! Copies of partitions on several nodes: drives the leaders and followers of one shard.
//!
//! ```text
//! the leader's shard                                           a follower's shard
//!   Replica ─ Leader ◄── fetches ──────────── Source ◄──────── Replica ─ Follower
//!      │ ready                                   ▲                │
//!      ▼                                         │ answers        ▼
//!   Mailbox ── records, marks ───────────────────┘               log
//! ```
//!
//! One connection goes from each shard of a follower to each shard of a leader that has partitions for it,
//! and carries all of them. `replication/replica` decides, and says how it is driven.
//!
//! | file | noun |
//! |---|---|
//! | `replicas` | the replicas of one shard that are not alone |
//! | `replica` | one of them: its log, and its leader or follower; `replica/leading`: the fetches that it serves |
//! | `cuts` | what a follower removes from its log |
//! | `source` | a node that leads partitions which are followed here |
//! | `buffers` | the memory for records on their way |
//! | `mailbox` | what is to be answered to one shard of a follower |
//! | `durability` | what a replica promises, from the configuration |
//! | `fetches` | fetches and answers as messages |
//! | `throttle` | how fast followers get what is read from disk |

mod buffers;
mod cuts;
mod durability;
mod fetches;
mod mailbox;
mod replica;
mod replicas;
mod source;
mod throttle;

pub use durability::durability;
pub use replicas::Replicas;
