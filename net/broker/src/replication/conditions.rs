//! Classifies the local logs at startup, which determines whether their replicas stay in the ISR.

use config::{NodeConfig, TopicConfig};
use controller::Image;
use replica::{BrokerEpoch, Loss, Recovered, Shutdown, check_recovered_log};
use types::{Incarnation, LeaderEpoch, NodeId};

use crate::shard::Directories;

/// The incarnations of a node's logs, grouped by condition.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) intact: Vec<i64>,
    /// Logs that may be missing records.
    pub(crate) lost: Vec<i64>,
    /// Logs whose data directory is offline.
    pub(crate) offline: Vec<i64>,
    /// Logs that may have lost unsynced records in a power failure.
    pub(crate) unsynced: Vec<i64>,
    /// The highest leader epoch of any log.
    pub(crate) highest_epoch: Option<LeaderEpoch>,
    /// The highest leader epoch of the logs that are ahead of their partition's epoch.
    pub(crate) undone_epoch: Option<LeaderEpoch>,
}

impl Conditions {
    /// Classifies every log that the metadata assigns to `node`.
    pub(crate) fn of(
        image: &Image,
        (node, config): (NodeId, &NodeConfig),
        directories: &Directories,
    ) -> Self {
        let mut conditions = Self::default();
        for topic in image.topics() {
            let config = TopicConfig::effective(config, image, topic);
            let durability = durability(config.durability());
            for partition in &topic.partitions {
                let Some(log) = partition.replica(node).map(|it| it.incarnation) else {
                    continue;
                };
                // A log whose directory is missing keeps its end offset. That counts as damage only
                // if another replica can take over.
                let is_damaged = directories.is_duplicated(log)
                    || (directories.has_lost(log) && partition.replicas.len() > 1);
                conditions.classify(log, is_damaged, durability, directories);
                let epoch = directories.end_of(log).map(|(end, _)| end.epoch());
                let undone = epoch.filter(|&it| it > partition.leader_epoch);
                conditions.highest_epoch = conditions.highest_epoch.max(epoch);
                conditions.undone_epoch = conditions.undone_epoch.max(undone);
            }
        }
        conditions
    }

    fn classify(
        &mut self,
        log: Incarnation,
        is_damaged: bool,
        durability: replica::Durability,
        directories: &Directories,
    ) {
        let verdict = match directories.end_of(log) {
            Some((end, has_lost_power)) => {
                let recovered = Recovered {
                    log_end: end.end(),
                    high_watermark: end.high_watermark(),
                    is_damaged,
                    durability: if end.was_unsynced() {
                        replica::Durability::Written
                    } else {
                        durability
                    },
                    // The data directory records a power failure until it is reported, and any
                    // other loss is detected again at every start.
                    has_unreported_loss: false,
                };
                // The controller detects a directory that may be an older copy (see `restored.rs`).
                let shutdown = Shutdown::Unclean {
                    is_same_boot: !has_lost_power,
                };
                check_recovered_log(shutdown, BrokerEpoch(0), Some(&recovered))
            }
            None if directories.is_complete => {
                // Either the log was never created, or a power failure erased it. The two cases
                // look the same.
                if directories.have_lost_power() && durability == replica::Durability::Written {
                    self.unsynced.push(log.0.cast_signed());
                }
                return;
            }
            None => {
                self.offline.push(log.0.cast_signed());
                return;
            }
        };
        let found = match verdict {
            Ok(()) => &mut self.intact,
            Err(Loss::PowerFailure) => &mut self.unsynced,
            Err(_) => &mut self.lost,
        };
        found.push(log.0.cast_signed());
    }
}

/// Converts a log's durability setting to the `replica` crate's type.
pub(super) fn durability(setting: storage::Durability) -> replica::Durability {
    match setting {
        storage::Durability::Group => replica::Durability::Synced,
        storage::Durability::Os | storage::Durability::OsForKeys(_) => replica::Durability::Written,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use config::Schema;
    use controller::image::Run;
    use controller::request::{Mode, NewTopic, Registration};
    use controller::{Controller, Request, Settings};
    use types::{TimestampMs, TopicId};

    use super::*;
    use crate::shard::Directory;

    /// Classifies a log that is in no data directory.
    fn classify_missing_log(durability: &str, has_lost_power: bool) -> Conditions {
        let settings = [format!("durability={durability}")];
        let config = Arc::new(NodeConfig::parse("", &settings).unwrap());
        let schema = Box::new(Schema::new(Arc::clone(&config)));
        let mut controller = Controller::new(Settings::default(), schema, Image::empty());
        let topic = NewTopic {
            id: TopicId([1; 16]),
            name: "t".parse().unwrap(),
            partition_count: 1,
            replication_factor: 1,
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        for request in [
            Request::RegisterBroker(Registration::new(NodeId(1), Run::default())),
            Request::CreateTopics {
                topics: vec![topic],
                mode: Mode::Commit,
            },
        ] {
            for record in controller.decide(TimestampMs(0), &request).unwrap().records {
                controller.apply(&record).unwrap();
            }
        }
        let directories = Directories {
            list: vec![Directory {
                path: "/data".into(),
                has_lost_power,
                // The directory's contents do not matter, as long as the log is not among them.
                found: Err(String::new()),
                scrubs: Arc::default(),
            }],
            is_complete: true,
            cache_shares: Arc::default(),
            append_times: Arc::default(),
        };
        Conditions::of(controller.image(), (NodeId(1), &config), &directories)
    }

    #[test]
    fn a_missing_log_may_have_been_lost_in_a_power_failure() {
        assert_eq!(classify_missing_log("os", true).unsynced.len(), 1);
        // With `group` durability, any acknowledged record would have survived.
        assert_eq!(classify_missing_log("group", true).unsynced.len(), 0);
        assert_eq!(classify_missing_log("os", false).unsynced.len(), 0);
    }
}
