//! Drives the coordinators of consumer groups: one for each partition of `__consumer_offsets`, on the
//! shard that owns the partition.
//!
//! ```text
//! handler ─► ask: which partition, which shard ─► driver of the partition ─► coordinator
//!                                                   │        ▲
//!                                                   ▼        │ durable
//!                                                 the partition's log
//! ```
//!
//! | file | noun |
//! |---|---|
//! | `coordinators` | the coordinators of one shard |
//! | `question` | the way from any shard to a coordinator and back |
//! | `driver` | one coordinator, its log, its timers, and those who wait for answers |
//! | `load` | a coordinator as its log says |
//! | `replay` | the way through the log |
//! | `batch` | records as the log takes them |
//! | `topic` | the topic itself: how it is created, which group goes to which partition |

mod batch;
mod coordinators;
mod driver;
mod load;
mod question;
mod replay;
mod topic;

pub use coordinators::Coordinators;
pub use question::{Asked, ask, committed, list, still_coordinates};
pub use topic::{new_offsets_topic, partition_of};
