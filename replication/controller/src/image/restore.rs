//! The last restore of the whole cluster.
//!
//! It is stored among the configs of all brokers, under a name that no client can see or change. A
//! record of its own would need a new metadata level, and so leave an upgraded cluster without it.

use types::{ProducerId, TimestampMs};

use super::Image;

/// When the metadata was last found to be a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The backup has only lower producer IDs, and none of them is issued after the restore.
    pub next_producer_id: ProducerId,
    pub at: TimestampMs,
}

impl Restore {
    pub(crate) const KEY: &str = "riverrun.restored";

    /// Returns the value that is stored under [`Self::KEY`].
    pub(crate) fn value(self) -> String {
        format!("{},{}", self.next_producer_id.0, self.at.0)
    }
}

impl Image {
    pub fn last_restore(&self) -> Option<Restore> {
        let (id, at) = self
            .all_brokers_configs
            .get(Restore::KEY)?
            .split_once(',')?;
        Some(Restore {
            next_producer_id: ProducerId(id.parse().ok()?),
            at: TimestampMs(at.parse().ok()?),
        })
    }
}
