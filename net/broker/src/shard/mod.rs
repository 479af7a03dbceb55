//! What one core owns, and how cores talk to each other.
//!
//! | file | noun |
//! |---|---|
//! | `state` | the shard: its partitions, its copy of the metadata, its end of the mesh |
//! | `messages` | every request that may go from one shard to another, with its answer |
//! | `router` | which shard owns a partition |
//! | `stores` | a shard's stores, one in each data directory |
//! | `appends`, `reads`, `inquiries` | what one request wants of many partitions here |
//! | `waits` | waits of one shard at another |
//! | `faults` | what the log says of partitions that cannot be used |

mod appends;
pub mod faults;
mod inquiries;
mod messages;
mod reads;
mod router;
mod state;
mod stores;
mod touched;
mod waits;

pub use appends::{acknowledge_each, append_each};
pub use inquiries::{inquire_each, timestamps_of_all, timestamps_of_each};
pub use messages::{
    AppendAnswer, AppendPart, Opening, ReadBudget, ReadPart, ShardRequest, ShardResponse,
};
pub use reads::{any_has_data, read_each};
pub use router::Router;
pub use state::Shard;
pub use stores::{Directories, Directory, Stores};
pub use waits::{Waits, first_of};
