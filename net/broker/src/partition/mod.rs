//! The local replica of a partition, with its log, its role and batch validation.

mod damage;
mod damage_state;
mod handle;
mod mirror;
mod operations;
mod read;
mod refusals;
mod role;
mod signals;
#[cfg(test)]
pub(crate) mod tests;
mod tier_link;
mod tiered;
mod transactional;
mod validator;
mod waits;
mod watchers;

pub(crate) use damage::Offer;
pub(crate) use damage_state::Listing;
pub use handle::{Acks, AppendRejection, AppendedBatch, Partition, PartitionError};
pub(crate) use handle::{PartitionOffset, Traffic};
pub(crate) use mirror::MirrorRejection;
pub(crate) use operations::{PartitionOp, PartitionOpResult};
pub use read::PartitionData;
pub(crate) use refusals::Refusals;
pub use role::Isolation;
pub use role::Role;
pub(crate) use role::Stall;
pub(crate) use signals::{Bell, News, SharedCount, Wants};
pub(crate) use waits::{GaveUp, WaitLimit};
pub(crate) use watchers::{Subscriber, Subscription, Wakeup, WatchlistId};
